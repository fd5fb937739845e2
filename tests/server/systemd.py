"""Follows docs/get-started/install.md and docs/operations/backup.md with the Debian package, under a real systemd. `make interop WHAT=server` runs it."""

import json
import platform
import re
import shlex
import shutil
import subprocess
import threading
from collections import Counter
from contextlib import contextmanager
from pathlib import Path

from world import AUTHORITY, CHECKOUT, HOST, World, commands, eventually, run

INSTALL, INIT, SEND = commands("get-started/install.md", r"\d\. ")
PACKAGE = INSTALL.split("./")[1]
DISABLE_EXIM = "sudo systemctl disable --now exim4.service"
WAITING = 10_000


class Machine:
    """A used Debian 13 with the package in root's directory. It bears its mail name, and runs systemd-resolved and exim."""

    def __init__(self, world, name):
        self.root = world.copy_of("server", name)
        built = PACKAGE.replace("amd64", {"aarch64": "arm64"}.get(platform.machine(), "amd64"))
        shutil.copy(CHECKOUT / "target/dist" / built, self.root / "root" / PACKAGE)
        (self.root / "usr/local/share/ca-certificates/pebble.crt").write_text(world.authorities)
        (self.root / "etc/hostname").write_text(f"{HOST}\n")
        run(f"chroot {self.root} update-ca-certificates")
        self.group = Path(f"/sys/fs/cgroup/{world.work.name}-{name}")
        self.boot()

    def boot(self):
        self.group.mkdir()
        boot = f"""echo $$ > {self.group}/cgroup.procs
            exec systemd-nspawn --quiet --boot --directory {self.root} --register=no --keep-unit --resolv-conf=off --console=passive \\
                --link-journal=no --network-namespace-path=/run/netns/server"""
        self.nspawn = subprocess.Popen(boot, shell=True, stdin=subprocess.DEVNULL)
        self.pid = eventually(f"{self.root.name} boots", lambda: run(f"pgrep --parent {self.nspawn.pid} --exact systemd", check=False).stdout.strip())
        eventually("systemd runs", lambda: re.match("running|degraded", self.run("systemctl is-system-running", check=False).stdout))

    def run(self, line, **options):
        enter = ["nsenter", "--target", self.pid, "--mount", "--uts", "--ipc", "--net", "--pid", "--root", "--wd"]
        shell = ["env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "sh", "-c", f"cd /root && {line}"]
        return run(enter + shell, stdin=subprocess.DEVNULL, **options)

    def says(self, line):
        done = self.run(line, check=False)
        return done.stdout + done.stderr

    def destroy(self):
        """Like a power cut."""
        (self.group / "cgroup.kill").write_text("1")
        self.nspawn.wait()
        eventually("the machine is gone", lambda: run(f"find {self.group} -depth -type d -delete", check=False).returncode == 0)


def submit(world, key, **message):
    body = json.dumps({"from": "you@shop.example", "subject": "Load", "text": "Hello", **message})
    return json.loads(world.curl(f"--fail-with-body https://{HOST}/v1/messages -H 'Authorization: Bearer {key}' --data @-", input=body).stdout)


@contextmanager
def load(world, key, name):
    """Submits a message on one new connection after another. None may fail, and each must arrive once."""
    accepted, failures, is_over = [], [], threading.Event()

    def keep_sending():
        while not is_over.wait(0.1):
            recipient = f"{name}{len(accepted) + len(failures)}@gmail.example"
            try:
                submit(world, key, to=recipient)
                accepted.append(recipient)
            except AssertionError as failure:
                failures.append(failure)

    thread = threading.Thread(target=keep_sending)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
    assert accepted and not failures, failures
    arrive_once(world, accepted)


def arrive_once(world, recipients):
    wanted = set(recipients)
    eventually(f"{len(wanted)} messages arrive", lambda: len(world.mailbox()) >= len(wanted) and wanted <= set(world.recipients()), 1800)
    twice = [recipient for recipient, count in Counter(world.recipients()).items() if count > 1 and recipient in wanted]
    assert not twice, twice


def served_certificate(world, port="443"):
    starttls = "-starttls smtp" if port == "587" else ""
    check = f"-CAfile /root.pem -verify_return_error -verify_hostname {HOST}"
    return world.run(f"openssl s_client -connect {HOST}:{port} {starttls} {check} </dev/null | openssl x509 -noout -serial").stdout


def three_commands_lead_to_signed_mail_and_unsubscribe(world, machine):
    machine.run(INSTALL)
    init = machine.run(f"{INIT} --acme-directory {AUTHORITY}")
    assert DISABLE_EXIM in init.stderr, init.stderr
    world.publish(init.stdout)
    eventually("the domain is verified", lambda: "verified" in machine.says("sudo postrider domain list"))
    world.wait_for_certificate()
    machine.run(SEND)
    world.unsubscribe(world.signed_mail("Hello"))
    eventually("the reader is suppressed", lambda: "ann@gmail.example" in machine.says("sudo postrider suppression list"))
    served_certificate(world, "587")
    problems = lambda: machine.says("sudo postrider problems -o json")
    eventually("a problem names exim", lambda: DISABLE_EXIM in problems())
    machine.run(DISABLE_EXIM)
    eventually("Postrider has port 25", lambda: "port_taken" not in problems())
    machine.run("sudo systemctl start postrider-backup")
    eventually("doctor finds nothing bad", lambda: machine.run("sudo postrider doctor --to gmail.example", check=False).returncode == 0)
    assert "Postrider answers on port 25" in machine.says("sudo postrider doctor --to gmail.example -o json")
    assert '{"timestamp' not in machine.run("journalctl --unit postrider").stdout


def mail_goes_on_after_a_reboot(world, machine):
    machine.destroy()
    machine.boot()
    eventually("mail is accepted", lambda: machine.run(SEND.replace("Hello", "Rebooted").replace("ann@", "joe@"), check=False).returncode == 0)
    world.signed_mail("Rebooted")
    assert "Postrider answers on port 25" in machine.says("sudo postrider doctor --to gmail.example -o json")


def files_are_checked_as_the_user_of_the_services(machine):
    """The key is where certbot has it, and then in a directory of a group that the user joins."""
    key, check = "/etc/postrider/certificate.key", "sudo postrider all --check-config"
    machine.run(f"groupadd certs && install -d -m 750 -g certs /etc/letsencrypt && mv {key} /etc/letsencrypt && ln -s /etc/letsencrypt/certificate.key {key}")
    for line in check, "sudo postrider doctor --to gmail.example -o json":
        assert "as the user postrider" in machine.says(line), line
    machine.run(f"adduser postrider certs && {check} && mv /etc/letsencrypt/certificate.key {key}")


def remedies_name_the_unit(machine):
    machine.run("sudo systemctl stop postrider-redis")
    for line in "problems", "doctor --to gmail.example":
        eventually(f"{line} names the unit", lambda: "journalctl -u postrider-redis" in machine.says(f"sudo postrider {line} -o json"))
    machine.run("sudo systemctl restart postrider-redis")


def admin_keys_work_only_on_the_server(world, machine):
    admin = machine.run("cat /etc/postrider/admin-key").stdout.strip()
    assert "admin_networks" in world.curl(f"https://{HOST}/v1/tenants -H 'Authorization: Bearer {admin}' -H 'X-Forwarded-For: 127.0.0.1'").stdout
    assert "admin_networks" in world.curl(f"https://{HOST}/login -H 'Origin: https://{HOST}' --data key={admin}").stdout
    machine.run("sudo postrider tenant list --profile admin")


def a_tracking_host_gets_a_certificate(world, machine, key):
    """Returns a tracked link."""
    machine.run("sudo postrider tracking host shop.example links")
    world.publish(f"CNAME links.shop.example {HOST}\nCNAME stranger.example {HOST}")
    assert world.curl("https://stranger.example/t/check", check=False).returncode != 0
    world.wait_for_certificate("links.shop.example")
    assert world.curl(f"-o /dev/null -w %{{http_code}} https://links.shop.example/v1/domains -H 'Authorization: Bearer {key}'").stdout == "404"
    assert world.ordered_names() == {HOST, "links.shop.example"}
    machine.run("sudo postrider domain verify shop.example")
    submit(world, key, to="bob@gmail.example", subject="Sale", html='<a href="https://shop.example/sale">Sale</a>', tracking={"clicks": True})
    return re.search(r'href="(https://links\.shop\.example/[^"]+)"', world.signed_mail("Sale").get_body(["html"]).get_content())[1]


def a_certificate_is_renewed_under_load(world, key):
    with load(world, key, "renewal"):
        first = served_certificate(world)
        eventually("the certificate is renewed", lambda: served_certificate(world) != first)


def mail_goes_on_without_the_authority(world, machine):
    world.freeze_authority(True)
    eventually("the list has the problem", lambda: "certificate_not_issued" in machine.says("sudo postrider doctor --to gmail.example -o json"))
    machine.run("sudo postrider send --from you@shop.example --to eve@gmail.example --subject Frozen --text Hello")
    world.signed_mail("Frozen")
    world.freeze_authority(False)
    eventually("the problem ends", lambda: "certificate_not_issued" not in machine.says("sudo postrider doctor --to gmail.example -o json"), 600)
    world.wait_for_certificate()


def a_bad_configuration_fails_at_once_and_stays_failed(machine):
    machine.run("cp -p /etc/postrider/postrider.toml good.toml && echo 'lisen = 1' >> /etc/postrider/postrider.toml")
    assert machine.run("sudo systemctl restart postrider", check=False).returncode != 0
    # Longer than RestartSec.
    assert machine.says("sleep 7; systemctl show --value --property ActiveState postrider").strip() == "failed"
    assert "lisen" in machine.says("journalctl --unit postrider")
    machine.run("cp -p good.toml /etc/postrider/postrider.toml && sudo systemctl restart postrider && sudo postrider whoami")


def an_upgrade_loses_and_repeats_nothing(world, machine, key):
    machine.run("sudo postrider limit set all --learning off --profile admin")
    machine.run("sudo postrider suspend --domain gmail.example --for 1h --reason upgrade")
    recipients = [f"upgrade{number}@gmail.example" for number in range(WAITING)]
    for first in range(0, WAITING, 500):
        submit(world, key, recipients=recipients[first : first + 500])
    started = "systemctl show --value --property MainPID postrider postrider-nats"
    before = set(machine.says(started).split())
    machine.run(f"sudo postrider resume --domain gmail.example && {INSTALL} --reinstall --yes")
    assert before.isdisjoint(machine.says(started).split()) and len(world.mailbox()) < WAITING
    arrive_once(world, recipients)

    machine.run("sudo apt purge --yes postrider")
    assert machine.says("systemctl is-active postrider postrider-nats").split() == ["inactive"] * 2
    machine.run(INSTALL)
    assert "ann@gmail.example" in machine.says("sudo postrider suppression list")


def a_killed_upgrade_leaves_postrider_running(machine):
    state = lambda: machine.says("systemctl is-active postrider").strip()
    machine.run("mkdir /run/systemd/system/postrider.service.d && printf '[Service]\\nExecStop=sleep 10\\n' >/run/systemd/system/postrider.service.d/slow.conf")
    machine.run("systemctl daemon-reload && systemd-run --unit upgrade /var/lib/dpkg/info/postrider.postinst configure 0.0.1")
    eventually("Postrider stops", lambda: state() == "deactivating")
    machine.run("systemctl kill --signal KILL upgrade && rm -r /run/systemd/system/postrider.service.d")
    eventually("Postrider runs again", lambda: state() == "active")
    steps = re.findall(r"(Stopping|Stopped|Started) (postrider|postrider-nats)\.service", machine.says("journalctl --identifier systemd"))
    assert [name for _, name in steps[-6:]] == ["postrider"] * 2 + ["postrider-nats"] * 3 + ["postrider"], steps
    machine.run("systemctl daemon-reload")


def updates_of_the_servers_take_effect(machine):
    started = "systemctl show --value --property MainPID postrider-postgres postrider-redis"
    before = set(machine.says(started).split())
    machine.run("sudo dpkg --install /var/cache/apt/archives/postgresql-[0-9]*.deb /var/cache/apt/archives/redis-server_*.deb")
    assert before.isdisjoint(machine.says(started).split())
    eventually("the log answers", lambda: "bob@" in machine.says("sudo postrider log --to bob@gmail.example"))


def a_backup_restores_on_a_new_machine(world, machine, key, link):
    world.wait_for_certificate()
    submit(world, key, to="later@gmail.example", send_at=run("date -u -d tomorrow +%FT%TZ").stdout.strip())
    eventually("the log has the waiting mail", lambda: "later@" in machine.says("sudo postrider log --status queued"))
    with load(world, key, "backup"):
        machine.run("sleep 3 && sudo systemctl start postrider-backup")
    backup = max((machine.root / "var/backups/postrider").glob("*.backup"))
    assert (backup.stat().st_uid, backup.stat().st_mode & 0o777) == (0, 0o600)
    content = backup.read_bytes()
    machine.destroy()

    machine = Machine(world, "second")
    machine.run(INSTALL)
    restore, start = commands("operations/backup.md", "Restore")
    (machine.root / "root/postrider.backup").write_bytes(content[:-1])
    assert "damaged" in machine.says(restore) and not (machine.root / "etc/postrider").exists()
    (machine.root / "root/postrider.backup").write_bytes(content)
    machine.run(f"{INIT} --https own")
    assert "postrider reset" in machine.says(restore)
    machine.run(f"{commands('get-started/install.md', 'Start over')[0]} --yes")
    machine.run(restore)
    assert "has data" in machine.says(restore)
    # This leaves what a restore leaves if it is killed at its very end: a complete log, and unfinished records.
    machine.run("sudo systemctl stop postrider-nats && rm -r /var/lib/postrider/nats/* && sudo systemctl start postrider-nats")
    assert "damaged" in machine.says("head -c -1 postrider.backup | sudo postrider restore --only records -")
    machine.run(restore)
    machine.run(start)
    world.wait_for_certificate()
    submit(world, key, to="eve@gmail.example", subject="Restored")
    world.signed_mail("Restored")
    assert submit(world, key, to="ann@gmail.example", **{"class": "bulk"})["recipients"][0]["error"]["reason"] == "SUPPRESSED"
    assert "delivered" in machine.says("sudo postrider log --to bob@gmail.example")
    assert "later@gmail.example" in machine.says("sudo postrider log --status unknown --all")
    world.wait_for_certificate("links.shop.example")
    assert world.curl(f"-w %{{redirect_url}} {shlex.quote(link)}").stdout == "https://shop.example/sale"
    arrive_once(world, [recipient for recipient in world.recipients() if recipient.startswith(("backup", "upgrade"))])
    return machine


def records_survive_without_the_database(world, machine):
    earlier = (machine.root / "root/postrider.backup").read_bytes()
    machine.run("sudo systemctl stop postrider-postgres && sudo postrider suppression add zoe@gmail.example")
    assert machine.run("sudo systemctl start postrider-backup", check=False).returncode != 0
    eventually("the list has the problem", lambda: "backup_failed" in machine.says("sudo postrider problems --profile admin -o json"))
    newest = max((machine.root / "var/backups/postrider").glob("*.no-log.backup")).read_bytes()
    machine.destroy()

    machine = Machine(world, "third")
    machine.run(INSTALL)
    (machine.root / "root/postrider.backup").write_bytes(newest)
    (machine.root / "root/earlier.backup").write_bytes(earlier)
    restore, start = commands("operations/backup.md", "Restore")
    assert "--only log" in machine.run(restore).stderr
    machine.run(f"sudo postrider restore --only log earlier.backup && {start}")
    assert "zoe@gmail.example" in machine.says("sudo postrider suppression list")
    assert "later@gmail.example" in machine.says("sudo postrider log --status unknown --all")
    return machine


def main():
    world = World()
    machine = Machine(world, "first")
    three_commands_lead_to_signed_mail_and_unsubscribe(world, machine)
    key = machine.run("cat /etc/postrider/api-key").stdout.strip()
    mail_goes_on_after_a_reboot(world, machine)
    files_are_checked_as_the_user_of_the_services(machine)
    remedies_name_the_unit(machine)
    admin_keys_work_only_on_the_server(world, machine)
    link = a_tracking_host_gets_a_certificate(world, machine, key)
    a_certificate_is_renewed_under_load(world, key)
    mail_goes_on_without_the_authority(world, machine)
    a_bad_configuration_fails_at_once_and_stays_failed(machine)
    an_upgrade_loses_and_repeats_nothing(world, machine, key)
    a_killed_upgrade_leaves_postrider_running(machine)
    updates_of_the_servers_take_effect(machine)
    machine = a_backup_restores_on_a_new_machine(world, machine, key, link)
    records_survive_without_the_database(world, machine).destroy()
    world.remove()


if __name__ == "__main__":
    main()
