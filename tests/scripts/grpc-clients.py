#!/usr/bin/env python3
"""Tests the clients in sdk/grpc with the commands of their README: `make interop WHAT=grpc`.

Usage: grpc-clients.py build|run

`run` needs network, mount and process namespaces of its own. It starts two ingests behind one name, and drops the packets that one
of them sends. That ingest still accepts a message, but its response is lost, so the retry must not send the mail again.
"""

import json
import os
import re
import socket
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

POSTRIDER = os.environ.get("POSTRIDER", "target/debug/postrider")
NAME = "ingest.test"
ADDRESSES = ["127.0.0.2", "127.0.0.3"]
PORT = 50051
KEY = "the-api-key-of-the-grpc-clients"
# For each client, before the packets are dropped, and again afterwards.
MESSAGES = 30
MAX_PAUSE = 40
PATIENCE = 120
# The commands of each language. The last one runs the client.
COMMANDS = {
    language.lower(): commands.splitlines()
    for language, commands in re.findall(r"^## (\w+)\n.*?```sh\n(.*?)```", Path("sdk/grpc/README.md").read_text(), re.M | re.S)
}


def shell(script):
    subprocess.run(["bash", "-ec", script], check=True)


def build():
    os.environ["GOBIN"] = f"{Path.cwd()}/.tools/bin"
    os.environ["PATH"] = f"{os.environ['GOBIN']}:{os.environ['PATH']}"
    # The make target has built the Rust client.
    for language in ["go", "java", "python"]:
        print(f"building the client in {language}", flush=True)
        shell("\n".join(COMMANDS[language][:-1]))


def eventually(what, condition):
    end = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < end, f"timed out until {what}"
        time.sleep(0.2)


def is_listening(address):
    with socket.socket() as probe:
        return probe.connect_ex((address, PORT)) == 0


def start_ingests(folder):
    shell(f"""
        cd {folder}
        ip link set lo up
        printf '%s\\n' '127.0.0.1 localhost' '{ADDRESSES[0]} {NAME}' '{ADDRESSES[1]} {NAME}' > hosts
        mount --bind hosts /etc/hosts
        new='openssl req -x509 -newkey rsa:2048 -nodes'
        $new -subj /CN=ca -keyout ca.key -out ca.pem 2> /dev/null
        $new -subj /CN={NAME} -keyout tls.key -out tls.pem -CA ca.pem -CAkey ca.key \\
            -addext subjectAltName=DNS:{NAME} -addext basicConstraints=CA:FALSE 2> /dev/null
    """)
    data = folder / "data"

    def start(address, settings, *arguments):
        config = folder / f"{address}.toml"
        config.write_text(f"""
            log.filter = "warn"
            health.listen = "127.0.0.1:0"
            {settings}
            [ingest]
            listen = "{address}:{PORT}"
            api_keys = [{{ tenant = "shop", key = "{KEY}" }}]
            tls = {{ certificate = "{folder}/tls.pem", key = "{folder}/tls.key" }}
        """)
        environment = os.environ | {"PATH": f"{Path.cwd()}/.tools/bin:{os.environ['PATH']}"}
        process = subprocess.Popen([POSTRIDER, *arguments, "--config", config], env=environment)
        eventually(f"{address} listens", lambda: is_listening(address) or process.poll() is not None)
        assert process.poll() is None, "ingest has not started"

    start(ADDRESSES[0], f'mailsim.ledger = "{folder}/ledger.jsonl"', "all", "--embedded", "--mailsim", "--data-dir", data)
    stores = f"""
        nats.servers = ["{(data / "nats-url").read_text().strip()}"]
        nats.monitors = ["{json.loads(next(data.glob("nats/*.ports")).read_text())["monitoring"][0]}"]
        redis.url = "redis+unix://{data}/redis/redis.sock"
        domains.secret_file = "{data}/secret"
    """
    start(ADDRESSES[1], stores, "ingest")


class Client:
    def __init__(self, language, folder, server=f"https://{NAME}:{PORT}", stderr=None):
        self.language = language
        self.recipients = []
        *setup, run = COMMANDS[language]
        script = "\n".join([line for line in setup if line.startswith("cd ")] + [f"exec {run}"])
        settings = {"POSTRIDER_SERVER": server, "POSTRIDER_API_KEY": KEY, "POSTRIDER_CA_FILE": f"{folder}/ca.pem"}
        self.process = subprocess.Popen(["bash", "-ec", script], env=settings | {"PATH": os.environ["PATH"]}, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=stderr, text=True)

    def send(self, order, recipient):
        print(order, recipient, file=self.process.stdin, flush=True)
        return self.process.stdout.readline()

    def send_many(self):
        """Returns the longest time for one message, and how many answers were those of an earlier try."""
        longest, replayed = 0, 0
        for _ in range(MESSAGES):
            order = f"{self.language}{len(self.recipients)}"
            self.recipients.append(f"{order}@gmail.example")
            began = time.monotonic()
            answer = self.send(order, self.recipients[-1])
            longest = max(longest, time.monotonic() - began)
            assert re.match(rf"{order} (accepted|replayed) ", answer), f"{self.language}: {answer!r}"
            replayed += "replayed" in answer
        return longest, replayed

    def check_error_details(self):
        answer = self.send("x" * 1000, "ann@gmail.example")
        assert re.search(r"failed: INVALID_FIELD \[.?idempotency_key", answer), f"{self.language}: {answer[1000:]!r}"


def check_wrong_servers(language, folder):
    for server in [f"{NAME}:{PORT}", f"{ADDRESSES[0]}:{PORT}", f"grpc://{NAME}:{PORT}"]:
        process = Client(language, folder, server, subprocess.PIPE).process
        _, log = process.communicate()
        assert process.returncode != 0 and "needs http:// or https://" in log, f"{language}, {server}: {log!r}"

    # The certificate is not valid for this address.
    process = Client(language, folder, f"https://{ADDRESSES[0]}:{PORT}", subprocess.PIPE).process
    print("1 ann@gmail.example", file=process.stdin, flush=True)
    assert any("retrying receipt/1: " in line for line in process.stderr), f"{language} has logged no retry"
    process.kill()


def run(folder):
    start_ingests(folder)
    clients = [Client(language, folder) for language in COMMANDS]
    threads = ThreadPoolExecutor(len(clients))
    list(threads.map(lambda language: check_wrong_servers(language, folder), COMMANDS, timeout=PATIENCE))
    list(threads.map(Client.send_many, clients, timeout=PATIENCE))
    list(threads.map(Client.check_error_details, clients, timeout=PATIENCE))

    shell(f"nft 'add table ip test; add chain ip test in {{ type filter hook input priority 0; }}; add rule ip test in ip saddr {ADDRESSES[1]} drop'")
    for client, (longest, replayed) in zip(clients, threads.map(Client.send_many, clients, timeout=PATIENCE)):
        print(f"{client.language}: went on after {longest:.0f} s; lost answers: {replayed}", flush=True)
        assert replayed > 0, f"{client.language} has not used both ingests"
        assert longest < MAX_PAUSE, f"{client.language} has waited too long"

    def arrived():
        entries = map(json.loads, (folder / "ledger.jsonl").read_text().split("\n")[:-1])
        return Counter(entry["recipient"] for entry in entries if entry["outcome"] == "accepted")

    sent = Counter(recipient for client in clients for recipient in client.recipients)
    eventually("all mail has arrived", lambda: not sent - arrived())
    assert arrived() == sent, f"arrived twice: {arrived() - sent}"
    print(f"{sent.total()} messages arrived once each")


if __name__ == "__main__":
    if sys.argv[1:] == ["build"]:
        build()
    else:
        # The files and the processes end with their namespaces. So a failure need not wait for a client that hangs.
        assert os.getpid() == 1, "run `make interop WHAT=grpc`"
        shell("mount -t tmpfs tmpfs /mnt")
        sys.excepthook = lambda *error: (sys.__excepthook__(*error), os._exit(1))
        run(Path("/mnt"))
