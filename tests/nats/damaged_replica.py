#!/usr/bin/env python3
"""One flipped bit on one of three nats-servers removes a message from the two sound ones, undelivered (ADR 96).

Usage: damaged_replica.py NATS_SERVER [--delete-consumer]

Needs only Python, and the ports 14220 to 14242 on loopback. Exits with 1 if the message is lost, as with nats-server 2.15.1.
With --delete-consumer, it applies Postrider's workaround before the leaders change, and nothing is lost.

Expected: the damaged replica reports an error, and a sound one delivers all 100 messages.
Observed: 99 are delivered, the work queue is empty on the sound servers too, and /healthz says ok.

The cause, in the source of nats-server (the same in 2.15.4):
1. msgBlock.firstMatching (filestore.go) continues after a checksum error, as if the message were deleted.
2. So consumer.getNextMsg (consumer.go) skips it, and the replicated acknowledgement floor passes it.
3. On a sound stream leader, consumer.checkStateForInterestStream removes every message below that floor.
"""

import json
import pathlib
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request

COUNT = 100
CONSUMER = {"stream_name": "W", "config": {"durable_name": "w", "ack_policy": "explicit"}}


def start(directory, number):
    routes = json.dumps([f"nats://127.0.0.1:{14240 + other}" for other in range(3)])
    config = directory / f"{number}.conf"
    config.write_text(
        f"server_name: n{number}\nlisten: 127.0.0.1:{14220 + number}\nhttp: 127.0.0.1:{14230 + number}\n"
        f'jetstream {{ store_dir: "{directory}/{number}", sync_interval: always }}\n'
        f"cluster {{ name: c, listen: 127.0.0.1:{14240 + number}, routes: {routes} }}"
    )
    return subprocess.Popen([sys.argv[1], "-c", config], stderr=subprocess.DEVNULL)


def wait_until_healthy():
    for number in range(3):
        while True:
            try:
                urllib.request.urlopen(f"http://127.0.0.1:{14230 + number}/healthz")
                break
            except OSError:
                time.sleep(0.5)
    time.sleep(3)


class Client:
    def __init__(self, port):
        self.file = socket.create_connection(("127.0.0.1", port), timeout=20).makefile("rwb")
        self.send(b'CONNECT {"verbose":false,"headers":true,"no_responders":true}\r\nSUB inbox 1\r\n')

    def send(self, data):
        self.file.write(data)
        self.file.flush()

    def receive(self):
        """The words of the next message's first line, and its payload."""
        while True:
            words = self.file.readline().split()
            if words[0] == b"PING":
                self.send(b"PONG\r\n")
            if words[0] in (b"MSG", b"HMSG"):
                return words, self.file.read(int(words[-1]) + 2)

    def request(self, subject, body):
        payload = json.dumps(body).encode()
        self.send(b"PUB %s inbox %d\r\n%s\r\n" % (subject.encode(), len(payload), payload))
        return self.receive()

    def elect(self, kind, name, server):
        self.request(f"$JS.API.{kind}.LEADER.STEPDOWN.{name}", {"placement": {"preferred": server}})
        time.sleep(3)

    def consume(self):
        """Acknowledges all that the consumer delivers, and returns the number of messages."""
        words, _ = self.request("$JS.API.CONSUMER.MSG.NEXT.W.w", {"batch": 2 * COUNT, "expires": 2 * 10**9})
        count = 0
        while words[0] == b"MSG":
            self.send(b"PUB %s 0\r\n\r\n" % words[3])
            count += 1
            words, _ = self.receive()
        return count


def run(directory, servers):
    wait_until_healthy()
    client = Client(14221)
    client.request("$JS.API.STREAM.CREATE.W", {"name": "W", "retention": "workqueue", "num_replicas": 3})
    client.request("$JS.API.CONSUMER.CREATE.W.w", CONSUMER)
    for number in range(COUNT):
        client.request("W", f"message {number}")

    servers[0].terminate()
    servers[0].wait()
    block = directory / "0/jetstream/$G/streams/W/msgs/1.blk"
    block.write_bytes(block.read_bytes().replace(b"message 50", b"message 51"))
    servers[0] = start(directory, 0)
    wait_until_healthy()

    client.elect("CONSUMER", "W.w", "n0")
    delivered = client.consume()
    print(f"The damaged server has delivered {delivered} of {COUNT}.")
    if "--delete-consumer" in sys.argv:
        client.request("$JS.API.CONSUMER.DELETE.W.w", {})
        client.request("$JS.API.CONSUMER.CREATE.W.w", CONSUMER)
    client.elect("CONSUMER", "W.w", "n1")
    client.elect("STREAM", "W", "n1")
    delivered += client.consume()
    left = json.loads(client.request("$JS.API.STREAM.INFO.W", {})[1])["state"]["messages"]
    print(f"With a sound leader, {delivered} were delivered, and {left} are left in the stream.")
    return delivered + left < COUNT


with tempfile.TemporaryDirectory() as name:
    running = [start(pathlib.Path(name), number) for number in range(3)]
    try:
        sys.exit(run(pathlib.Path(name), running))
    finally:
        for server in running:
            server.kill()
            server.wait()
