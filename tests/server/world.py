"""The internet around a server under test: DNS, Pebble as the certificate authority, and Postfix for gmail.example.

It runs as root, in network, mount and process namespaces that the Makefile creates. So nothing leaves the machine, and every program ends with the test.
"""

import email
import email.policy
import json
import re
import shlex
import signal
import subprocess
import tempfile
import time
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
MACHINES = CHECKOUT / ".tools/machines"
# Postrider sends nothing to the addresses that are reserved for documentation.
WORLD, SERVER = "11.0.0.1", "11.0.0.10"
HOST = "mail.shop.example"
AUTHORITY = "https://acme.example:14000/dir"
# In seconds. Certificates are renewed after two thirds of it.
LIFETIME = 150

POSTFIX = f"""
compatibility_level = 3.6
myhostname = mx.gmail.example
inet_protocols = ipv4
mydestination =
mynetworks = 127.0.0.1
maillog_file = /var/log/postfix.log
in_flow_delay = 0
virtual_mailbox_domains = gmail.example
virtual_mailbox_base = /var/mail
virtual_mailbox_maps = static:all/
virtual_uid_maps = static:65534
virtual_gid_maps = static:65534
virtual_alias_maps = inline:{{ gone@gmail.example=gone@closed.example }}
transport_maps = inline:{{ {{ closed.example = error:5.1.1 user unknown }} }}
smtp_bind_address = {WORLD}
"""


def run(command, check=True, **options):
    """Runs a line of shell, or a list of arguments. Returns the finished process."""
    done = subprocess.run(command, shell=isinstance(command, str), capture_output=True, text=True, **options)
    assert not check or done.returncode == 0, f"{command}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done


def eventually(what, probe, seconds=300):
    """The first true result of `probe`."""
    deadline = time.monotonic() + seconds
    while not (result := probe()):
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(1)
    print(f"ok  {what}", flush=True)
    return result


def commands(page, heading):
    """The lines of the shell blocks in those sections of a guide whose headings match."""
    sections = re.split(r"^##? ", (CHECKOUT / "docs" / page).read_text(), flags=re.M)
    blocks = [block for section in sections if re.match(heading, section) for block in re.findall(r"```sh\n(.*?)```", section, re.S)]
    return "".join(blocks).replace("192.0.2.10", SERVER).splitlines()


class World:
    def __init__(self):
        self.work = Path(tempfile.mkdtemp(prefix="postrider-server-", dir="/var/tmp"))
        print(f"files and logs: {self.work}", flush=True)
        self.root = self.copy_of("world")
        run(f"""set -e
            ip link set lo up
            mkdir -p /run/netns && mount -t tmpfs none /run/netns && ip netns add server
            ip link add world type veth peer name eth0 netns server
            ip address add {WORLD}/24 dev world && ip link set world up
            ip -n server address add {SERVER}/24 dev eth0 && ip -n server link set eth0 up && ip -n server link set lo up
            ip -n server route add default via {WORLD}
            mount -t cgroup2 none /sys/fs/cgroup
            mount --rbind /dev {self.root}/dev && mount -t proc none {self.root}/proc""")
        self.records = [f"host-record=acme.example,{WORLD}", f"host-record=mx.gmail.example,{WORLD}", "mx-host=gmail.example,mx.gmail.example,10"]
        self.dns = None
        self.publish("")
        self.start_pebble()
        (self.root / "etc/postfix/main.cf").write_text(POSTFIX)
        self.run("chown nobody /var/mail && postconf -F '*/*/chroot = n' && postfix start")

    def copy_of(self, system, name=None):
        """A writable copy of one of the Debian systems, which asks our DNS. The server does so through systemd-resolved."""
        root, changes, scratch = (self.work / f"{name or system}{suffix}" for suffix in ("", ".changes", ".scratch"))
        for directory in root, changes, scratch:
            directory.mkdir()
        run(f"mount -t overlay none -o lowerdir={MACHINES / system},upperdir={changes},workdir={scratch} {root}")
        if (root / "etc/resolv.conf").is_symlink():
            (root / "etc/systemd/resolved.conf").write_text(f"[Resolve]\nDNS={WORLD}\n")
        else:
            (root / "etc/resolv.conf").write_text(f"nameserver {WORLD}\n")
        return root

    def run(self, line, **options):
        return run(["chroot", self.root, "sh", "-c", line], **options)

    def start(self, name, line):
        with open(self.work / f"{name}.log", "a") as log:
            return subprocess.Popen(["chroot", self.root, "env", *shlex.split(line)], stdout=log, stderr=log)

    def start_pebble(self):
        """Sets `authorities`: the certificates that a server must trust, for Pebble's API and for what it issues."""
        self.run(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=acme.example -keyout /acme.key -out /acme.pem"
            " -addext subjectAltName=DNS:acme.example -addext basicConstraints=critical,CA:false"
        )
        settings = dict(listenAddress=":14000", managementListenAddress=":15000", certificate="/acme.pem", privateKey="/acme.key")
        (self.root / "pebble.json").write_text(json.dumps({"pebble": dict(settings, httpPort=80, tlsPort=443, certificateValidityPeriod=LIFETIME)}))
        # Every order is checked again, and none fails by chance.
        self.pebble = self.start("pebble", f"PEBBLE_VA_NOSLEEP=1 PEBBLE_AUTHZREUSE=0 PEBBLE_WFE_NONCEREJECT=0 pebble -config /pebble.json -dnsserver {WORLD}:53")
        eventually("Pebble runs", lambda: self.run("curl -fsS --cacert /acme.pem -o /root.pem https://acme.example:15000/roots/0", check=False).returncode == 0)
        self.authorities = (self.root / "acme.pem").read_text() + (self.root / "root.pem").read_text()

    def freeze_authority(self, is_frozen):
        """A restart would give Pebble a new root."""
        self.pebble.send_signal(signal.SIGSTOP if is_frozen else signal.SIGCONT)

    def ordered_names(self):
        return set(re.findall(r'Value:"([^"]+)"', (self.work / "pebble.log").read_text()))

    def publish(self, printed):
        """Adds the DNS records in the tables that a command has printed. An A record gets its reverse name, too."""
        for kind, name, value in re.findall(r"^\s*(A|TXT|MX|CNAME) +(\S+\.\S+) +(.+?) *$", printed, re.M):
            self.records.append({
                "A": f"host-record={name},{value}",
                "TXT": f'txt-record={name},"{value}"',
                "MX": f"mx-host={name},{','.join(reversed(value.split()))}",
                "CNAME": f"cname={name},{value}",
            }[kind])
        (self.root / "records.conf").write_text("\n".join(dict.fromkeys(self.records)) + "\n")
        if self.dns:
            self.dns.terminate()
            self.dns.wait()
        self.dns = self.start("dns", f"dnsmasq --no-daemon --no-resolv --no-hosts --local=/#/ --listen-address={WORLD} --bind-interfaces --conf-file=/records.conf")
        while self.run("getent hosts acme.example", check=False).returncode != 0:
            assert self.dns.poll() is None, "dnsmasq has failed"

    def curl(self, arguments, **options):
        """A request from the internet, with a verified certificate."""
        return self.run(f"curl -sS --max-time 60 --cacert /root.pem {arguments}", **options)

    def mailbox(self):
        return list((self.root / "var/mail/all/new").glob("*"))

    def recipients(self):
        """The recipient of each message that has arrived."""
        return [re.search(rb"^X-Original-To: (\S+)", file.read_bytes(), re.M)[1].decode() for file in self.mailbox()]

    def signed_mail(self, subject):
        """Waits for a message, and has dkimpy verify it against DNS."""
        wanted = f"\nSubject: {subject}\n".encode()
        file = eventually(f"'{subject}' arrives", lambda: next((file for file in self.mailbox() if wanted in file.read_bytes()), None))
        self.run(f"dkimverify < /{shlex.quote(str(file.relative_to(self.root)))}")
        return email.message_from_bytes(file.read_bytes(), policy=email.policy.default)

    def unsubscribe(self, mail):
        """Does what a mail program does for its button (RFC 8058)."""
        link = re.search(r"<(https://[^>]+)>", mail["List-Unsubscribe"])[1]
        self.curl(f"--fail --data {mail['List-Unsubscribe-Post']} {link}")

    def wait_for_certificate(self, host=HOST):
        eventually(f"{host} has a valid certificate", lambda: self.curl(f"--fail https://{host}/t/check", check=False).returncode == 0)

    def remove(self):
        """After a failure, the files stay."""
        run(f"umount --lazy {self.work}/*; rm -rf --one-file-system {self.work}", check=False)
