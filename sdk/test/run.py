"""Installs each SDK, and runs its first example and its scenario. Runs inside tests/scripts/with-trial.sh.

The scenarios reach Postrider through a proxy that drops the first answer to every submission, and cuts each stream of
events in the middle. The simulator's ledger must then have each message exactly once.
"""

import http.client
import json
import os
import re
import shutil
import subprocess
import sys
import threading
import time
from collections import Counter
from datetime import datetime, timedelta, timezone
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from standardwebhooks import Webhook

SDK = Path(__file__).resolve().parent.parent
TRIAL = Path(os.environ["TRIAL"])
SERVER = os.environ["POSTRIDER_SERVER"].removeprefix("http://")
LANGUAGES = ["python", "typescript", "go"]
# Each scenario sends this many single messages, and four more to "partial", "personal", "batch0" and "batch1".
MESSAGES = 100
EVENTS_BEFORE_CUT = 60
PATIENCE = 120


class Proxy(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    tries, not_before, tunnels = Counter(), Counter(), []

    def forward(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        upstream = http.client.HTTPConnection(SERVER)
        upstream.request(self.command, self.path, body, dict(self.headers))
        answer = upstream.getresponse()
        # Not the whole body: an SDK that changed its key would then never get an answer, and time out.
        submission = re.search(rb"[\w-]+@gmail", body) if self.path.startswith("/v1/messages") else None
        if submission and self.fails(submission[0]):
            return
        self.send_response_only(answer.status)
        for name, value in answer.getheaders():
            self.send_header(name, value)
        self.end_headers()
        if not answer.chunked:
            self.wfile.write(answer.read())
            return
        for number, line in enumerate(answer):
            is_cut = self.path.startswith("/v1/events") and number == 3 * EVENTS_BEFORE_CUT + 1
            self.wfile.write(b"%x\r\n" % len(line) + (line[:20] if is_cut else line + b"\r\n"))
            if is_cut:
                self.close_connection = True
                return
        self.wfile.write(b"0\r\n\r\n")

    def fails(self, recipient):
        """Drops the first answer. Some messages then get a gateway's error, a recipient's temporary error, or a 429."""
        self.tries[recipient] += 1
        digit = recipient.split(b"@")[0][-1:] if self.tries[recipient] == 2 and b"batch" not in recipient else None
        if self.tries[recipient] == 1:
            self.close_connection = True
        elif digit == b"0":
            self.send_error(502)
        elif digit == b"1":
            error = {"code": 14, "reason": "QUEUE_UNACKNOWLEDGED", "detail": "", "retry_after": "0.100s"}
            self.answer(200, {"recipients": [{"recipient": "", "job_id": "", "error": error}]})
        elif digit == b"2":
            self.not_before[recipient] = time.monotonic() + 2
            self.answer(429, {"status": 429, "reason": "BUSY", "detail": "", "errors": []})
        elif time.monotonic() < self.not_before[recipient]:
            self.answer(400, {"status": 400, "reason": "EARLY", "detail": "Retry-After was ignored", "errors": []})
        else:
            return False
        return True

    def answer(self, status, fields):
        body = json.dumps(fields).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Retry-After", "2")
        self.end_headers()
        self.wfile.write(body)

    def do_CONNECT(self):
        self.tunnels.append((self.path, self.headers["Proxy-Authorization"]))
        self.send_error(403)

    do_GET = do_POST = do_PUT = do_DELETE = forward

    def log_message(self, *_):
        pass


def call(method, path, fields=None):
    connection = http.client.HTTPConnection(SERVER)
    connection.request(method, path, fields and json.dumps(fields), {"Authorization": "Bearer " + os.environ["POSTRIDER_API_KEY"]})
    answer = connection.getresponse()
    text = answer.read().decode()
    assert answer.status == 200, text
    return text


def wait_until(what, condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, f"waited in vain until {what}"
        time.sleep(0.1)


def webhooks():
    """Requests that the standard's own library has signed, each with the number of its events. 0: it must be refused."""
    secret, other = "whsec_" + "a" * 32, "whsec_" + "b" * 32
    event = json.dumps({"type": "message.bounced", "timestamp": "2026-01-31T12:00:00Z", "data": {"recipient": "änn@x.example"}}, ensure_ascii=False)

    def request(events, body, secrets=(secret,), age=0, signed=None):
        at = datetime.now(timezone.utc) - timedelta(minutes=age)
        signatures = " ".join(Webhook(one).sign("id", at, signed or body) for one in secrets)
        headers = {"Webhook-Id": "id", "Webhook-Timestamp": str(int(at.timestamp())), "Webhook-Signature": signatures}
        return {"secret": secret, "headers": headers, "body": body, "events": events}

    return json.dumps([
        request(1, event), request(2, f"[{event},{event}]"), request(2, f"{event}\n{event}\n"), request(1, event, (other, secret)),
        request(0, event, (other,)), request(0, event, ()), request(0, event, age=10), request(0, event, age=-10),
        request(0, event.replace("bounced", "delivered"), signed=event),
    ])


def install(language):
    """Installs an SDK into an empty project. Returns the project, and the commands of the example and the scenario."""
    project = TRIAL / language
    project.mkdir()
    example = re.search(r"```(?:python|js|go)\n(.*?)```", (SDK / language / "README.md").read_text(), re.S)[1]

    def run(command):
        subprocess.run(command, shell=True, cwd=project, check=True, env=os.environ | {"SDK": str(SDK), "PYTHON": sys.executable})

    if language == "python":
        (project / "example.py").write_text(example)
        shutil.copy(SDK / "test/scenario.py", project)
        run('"$PYTHON" -m pip install --quiet --disable-pip-version-check --target . "$SDK/python"')
        return project, [sys.executable, "example.py"], [sys.executable, "scenario.py"]
    if language == "typescript":
        (project / "example.mjs").write_text(example)
        (project / "package.json").write_text("{}")
        shutil.copy(SDK / "test/scenario.mts", project)
        run('npm install --silent --no-audit --install-links "$SDK/typescript" typescript@5.9 @types/node@20 standardwebhooks@1')
        run("npx tsc --strict --module nodenext --target es2022 scenario.mts")
        return project, ["node", "example.mjs"], ["node", "scenario.mjs"]
    (project / "example.go").write_text(example)
    shutil.copy(SDK / "test/scenario.go", project)
    run('go mod init app 2>/dev/null && go mod edit -replace postrider="$SDK/go" && go mod tidy 2>/dev/null')
    run('go build example.go && go build scenario.go && go vet postrider && ! gofmt -l "$SDK/go" scenario.go | grep .')
    return project, ["./example"], ["./scenario"]


def arrived():
    entries = map(json.loads, Path(os.environ["LEDGER"]).read_text().split("\n")[:-1])
    return Counter(entry["recipient"] for entry in entries if entry["outcome"] == "accepted")


def main():
    ThreadingHTTPServer.request_queue_size = 256
    proxy = ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
    proxy.handle_error = lambda *_: None  # clients hang up on streams
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    call("POST", "/v1/suppressions", {"recipient": "gone@gmail.example"})
    for name in "abc":
        call("POST", "/v1/keys", {"name": f"page-{name}", "scopes": ["read"]})
    wait_until("the suppression is in force", lambda: "manual" in call("GET", "/v1/suppressions/gone@gmail.example"))

    found = [f"found{number}@gmail.example" for number in range(3)]
    call("POST", "/v1/messages", {"from": "you@shop.example", "to": found, "text": "Hi", "tags": {"company": "Smith, Inc."}})
    wait_until("the log has the message", lambda: all(one in call("GET", "/v1/log") for one in found))

    expected = Counter({"ann@gmail.example": len(LANGUAGES)}) + Counter(found)
    for language in LANGUAGES:
        project, example, scenario = install(language)
        subprocess.run(example, cwd=project, check=True, timeout=PATIENCE, capture_output=True)
        proxied = {"POSTRIDER_SERVER": f"http://127.0.0.1:{proxy.server_port}", "DIRECT": f"http://{SERVER}", "WEBHOOKS": webhooks()}
        proxied |= dict.fromkeys(["http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"], f"http://a:b%40@127.0.0.1:{proxy.server_port}")
        subprocess.run(scenario, cwd=project, check=True, timeout=PATIENCE, env=os.environ | proxied)
        expected.update(f"{language}-{name}@gmail.example" for name in [*range(MESSAGES), "partial", "personal", "batch0", "batch1"])
        print(f"{language}: the scenario passed", flush=True)

    assert Proxy.tunnels == [("postrider.invalid:443", "Basic YTpiQA==")] * 2, f"Python and Go use the proxy: {Proxy.tunnels}"
    # A duplicate has been accepted by now, even if it has not arrived yet.
    events = call("GET", "/v1/events?kinds=accepted&since=1970-01-01T00:00:00Z&until_now=true")
    jobs = set(re.findall(r'"job_id":"([^"]+)"', events))
    wait_until("all messages have arrived", lambda: arrived().total() >= max(len(jobs), expected.total()))
    assert arrived() == expected, f"too often: {arrived() - expected}; missing: {expected - arrived()}"
    assert all(Proxy.tries[f"{language}-{number}@gmail".encode()] > 1 for language in LANGUAGES for number in range(MESSAGES))
    print(f"{expected.total()} messages arrived, each once, after {Proxy.tries.total()} requests through the proxy")


main()
