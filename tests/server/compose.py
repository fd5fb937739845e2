"""Follows docs/get-started/compose.md in podman. `make interop WHAT=compose` runs it.

No registry is needed: Debian's Redis and PostgreSQL, and the nats-server of the tests, stand in for the three official images.
"""

import os
import re
import shutil
import subprocess
from pathlib import Path

from world import AUTHORITY, CHECKOUT, WORLD, World, commands, eventually, run

INIT, CD, UP, ALIAS, APPLY, ADD_DOMAIN = commands("get-started/compose.md", "Install")
IMAGE = re.search(r"postrider:[\d.]+", INIT)[0]

CONTAINERS = """
[containers]
cgroups = "disabled"
default_ulimits = []
default_sysctls = []
[engine]
runtime = "crun"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_backend = "netavark"
"""

DOCKER = f"""#!/bin/sh
if [ "$1" = compose ]; then shift; exec {CHECKOUT}/.tools/bin/docker-compose "$@"; fi
exec podman "$@"
"""

# Does what the official image does with the variables in the Compose file.
START_POSTGRES = """#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
    install -d -o postgres -m 700 "$PGDATA"
    exec setpriv --reuid postgres --regid postgres --init-groups "$0" "$@"
fi
PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" | initdb --username "$POSTGRES_USER" --pwfile /dev/stdin $POSTGRES_INITDB_ARGS
    echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
    echo "CREATE DATABASE $POSTGRES_USER" | postgres --single postgres
fi
exec "$@" --listen_addresses='*' --unix_socket_directories=
"""


class Host:
    """The server, with a podman that has storage of its own, and answers to the name docker."""

    def __init__(self, world):
        work = world.work
        run(f"buildah push --quiet localhost/postrider-test oci-archive:{work}/postrider.tar")
        for directory in "etc", "var/backups":
            changes, scratch = (work / f"{Path(directory).name}.{suffix}" for suffix in ("changes", "scratch"))
            run(f"mkdir {changes} {scratch} && mount -t overlay none -o lowerdir=/{directory},upperdir={changes},workdir={scratch} /{directory}")
        run(f"mkdir {work}/bin {work}/images && mount --bind {work}/images /var/lib/containers")
        run("for directory in /run/containers /run/libpod /run/crun; do mkdir -p $directory && mount -t tmpfs none $directory; done")
        run(f"mount -t tmpfs none /dev/shm && rm -rf /etc/resolv.conf /etc/postrider && echo nameserver {WORLD} >/etc/resolv.conf")
        (work / "containers.conf").write_text(CONTAINERS)
        (work / "bin/docker").write_text(DOCKER)
        (work / "bin/docker").chmod(0o755)
        socket = work / "podman.sock"
        os.environ.update(CONTAINERS_CONF=f"{work}/containers.conf", DOCKER_HOST=f"unix://{socket}", PATH=f"{work}/bin:{os.environ['PATH']}")
        self.enter = ["nsenter", "--net=/run/netns/server"]
        with open(work / "podman.log", "w") as log:
            subprocess.Popen([*self.enter, "podman", "system", "service", "--time", "0", f"unix://{socket}"], stdout=log, stderr=log)
        eventually("podman runs", socket.exists)
        (work / "authorities.pem").write_text(world.authorities)
        self.run(f"""set -e
            container=$(buildah from oci-archive:{work}/postrider.tar)
            buildah copy $container {work}/authorities.pem /etc/ssl/certs/ca-certificates.crt
            buildah commit --rm $container docker.io/library/{IMAGE}""")

    def run(self, line, **options):
        return run([*self.enter, "sh", "-c", line], stdin=subprocess.DEVNULL, **options)

    def postrider(self, line, **options):
        return self.run(f"{CD}\n{ALIAS}\n{line}", **options)

    def says(self, line):
        return self.postrider(line, check=False).stdout

    def build_stand_ins(self, world):
        root = world.copy_of("server")
        (root / "etc/resolv.conf").unlink()
        shutil.copy(CHECKOUT / ".tools/bin/nats-server", root / "usr/bin")
        (root / "start-postgres").write_text(START_POSTGRES)
        (root / "start-postgres").chmod(0o755)
        self.run(f"tar --create --directory {root} --exclude ./var/cache --exclude ./usr/share/doc . | podman import - localhost/servers")
        for image in re.findall(r"image: (docker\.io\S+)", Path("/etc/postrider/compose.yaml").read_text()):
            entry = """--entrypoint '["/start-postgres"]'""" if "postgres" in image else ""
            self.run(f"container=$(buildah from localhost/servers) && buildah config --env PATH=/usr/bin {entry} $container && buildah commit --rm $container {image}")


def send(world, host, subject):
    host.postrider(f"postrider send --from you@shop.example --to ann@gmail.example --subject {subject} --text Hello")
    return world.signed_mail(subject)


def the_file_sends_signed_mail_and_gets_its_bounce(world, host):
    # Unlike Docker, podman does not create a missing directory for a volume.
    world.publish(host.run(f"mkdir -p /etc/postrider /var/backups/postrider && {INIT} --acme-directory {AUTHORITY}").stdout)
    host.build_stand_ins(world)
    host.run(f"{CD} && {UP}")
    eventually("the key is created", lambda: host.postrider(APPLY, check=False).returncode == 0)
    world.publish(host.postrider(ADD_DOMAIN).stdout)
    eventually("the domain is verified", lambda: "verified" in host.says("postrider domain list"))
    send(world, host, "Hello")
    host.postrider("postrider send --from you@shop.example --to gone@gmail.example --text Hello")
    eventually("the bounce arrives", lambda: "gone@gmail.example" in host.says("postrider log --status bounced"))
    world.wait_for_certificate()
    host.postrider("postrider send --from you@shop.example --to bob@gmail.example --class bulk --subject News --text Hello")
    world.unsubscribe(world.signed_mail("News"))
    eventually("the reader is suppressed", lambda: "bob@gmail.example" in host.says("postrider suppression list"))


def a_backup_restores_into_new_volumes(world, host):
    host.run(f"{CD} && docker compose exec backup /usr/local/bin/postrider backup && docker compose down --volumes")
    host.run(f"rm /etc/postrider/* && mv /var/backups/postrider/*.backup {world.work}/postrider.backup")
    for line in commands("get-started/compose.md", "Back up"):
        host.run(line, cwd=world.work)
    eventually("the suppression is back", lambda: "bob@gmail.example" in host.says("postrider suppression list"))
    send(world, host, "Restored")


def main():
    world = World()
    host = Host(world)
    the_file_sends_signed_mail_and_gets_its_bounce(world, host)
    a_backup_restores_into_new_volumes(world, host)
    host.run(f"{CD} && docker compose down --volumes")
    run("umount --lazy /etc /var/backups /var/lib/containers")
    world.remove()


if __name__ == "__main__":
    main()
