"""The trial that with-trial.sh has started: its API, the mail that its simulator has received, and a faulty proxy."""

import email
import email.policy
import hashlib
import json
import os
import select
import socket
import socketserver
import subprocess
import threading
import time
import urllib.parse
import urllib.request
from pathlib import Path

SERVER, KEY = os.environ["POSTRIDER_SERVER"], os.environ["POSTRIDER_API_KEY"]
parsed = {}


def call(route, body=None):
    method, path = route.split()
    request = urllib.request.Request(SERVER + path, body and json.dumps(body).encode(), {"Authorization": f"Bearer {KEY}"}, method=method)
    with urllib.request.urlopen(request) as answer:
        return json.load(answer)


def add_domain(name):
    """From then on, the trial refuses mail from unverified domains."""
    subprocess.run([os.environ.get("POSTRIDER", "target/debug/postrider"), "domain", "add", name], check=True, capture_output=True)


def eventually(what, find, seconds=120):
    deadline = time.monotonic() + seconds
    while not (found := find()):
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.3)
    return found


def ledger():
    return [json.loads(line) for line in Path(os.environ["LEDGER"]).read_text().split("\n")[:-1]]


def received():
    """Each delivery as its line in the ledger, and its mail."""
    entries = [entry for entry in ledger() if entry["outcome"] == "accepted"]
    for file in Path(os.environ["INBOX"]).glob("*.eml"):
        content = file.read_bytes()
        if (digest := hashlib.sha256(content).hexdigest()) not in parsed:
            parsed[digest] = email.message_from_bytes(content, policy=email.policy.default)
    return [(entry, parsed[entry["sha256"]]) for entry in entries if entry["sha256"] in parsed]


def copies(subject, count):
    """Waits for exactly `count` signed copies of a mail, and returns them by their recipients."""
    def find():
        return [(entry, mail) for entry, mail in received() if mail["Subject"] == subject]

    eventually(subject, lambda: len(find()) >= count)
    found = find()
    assert len(found) == count, (subject, len(found))
    assert all(entry["authentication"]["dkim"] == "pass" for entry, _ in found), subject
    return {entry["recipient"]: mail for entry, mail in found}


class Proxy(socketserver.ThreadingTCPServer):
    """Passes requests to the trial. Drops the first answers to those that have `marker`, or replaces bytes in them."""

    daemon_threads = True

    def __init__(self, dropping=0, marker=b"POST ", replacing=(b"", b"")):
        super().__init__(("127.0.0.1", 0), None)
        self.dropping, self.marker, self.replacing = dropping, marker, replacing
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()

    def finish_request(self, client, _):
        address, is_marked = urllib.parse.urlsplit(SERVER), False
        with socket.create_connection((address.hostname, address.port)) as server:
            while data := (ready := select.select([client, server], [], [])[0][0]).recv(1 << 16):
                if ready is client:
                    is_marked |= self.marker in data
                    server.sendall(data.replace(*self.replacing))
                elif is_marked and self.dropping and not data.startswith(b"HTTP/1.1 100"):
                    self.dropping -= 1
                    return
                else:
                    client.sendall(data)
