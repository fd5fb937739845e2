"""The trial that tests/scripts/with-trial.sh has started: its API, its console, and a browser."""

import json
import os
import re
import shutil
import time
import urllib.error
import urllib.request
from pathlib import Path

PATIENCE = 120
DIRECTORY = Path(os.environ["TRIAL"])
API_KEY = os.environ["POSTRIDER_API_KEY"]
ADMIN_KEY = os.environ["ADMIN_KEY"]
LOGIN_LINK = re.search(r"Console +(\S+)", (DIRECTORY / "log").read_text())[1]
CONSOLE = LOGIN_LINK.split("/login")[0]


def call(route, body=None, key=API_KEY):
    """Calls a route of the HTTP API, such as "POST /v1/messages"."""
    method, path = route.split()
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(os.environ["POSTRIDER_SERVER"] + path, data, {"Authorization": f"Bearer {key}"}, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE) as answer:
            return json.load(answer)
    except urllib.error.HTTPError as error:
        raise AssertionError(f"{route}: {error.read().decode()}") from None


def send(to, subject, key=API_KEY, **more):
    """Submits a message, and returns its id."""
    message = {"from": "orders@shop.example", "to": to, "subject": subject, "text": "Hello", **more}
    return call("POST /v1/messages", message, key)["message_id"]


def ledger(recipient):
    """What the simulator has decided about the mail to one recipient."""
    lines = Path(os.environ["LEDGER"]).read_text().split("\n")[:-1]
    return [entry for entry in map(json.loads, lines) if entry["recipient"] == recipient]


def eventually(what, check):
    deadline = time.monotonic() + PATIENCE
    while not (result := check()):
        assert time.monotonic() < deadline, f"waited in vain until {what}"
        time.sleep(0.25)
    return result


def launch(playwright):
    return playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--no-proxy-server"])


def pages(message, recipient, campaign, domain, webhook):
    """The name and the path of every page."""
    lists = "messages live campaigns statistics domains suppressions keys people webhooks settings queue reputation limits sources tenants audit"
    return {
        "overview": "/",
        **{name: f"/{name}" for name in lists.split()},
        "message": f"/messages/{message}",
        "preview": f"/messages/{message}?view=preview",
        "recipient": f"/recipient?address={recipient}",
        "campaign": f"/campaign?name={campaign}",
        "domain": f"/domains/{domain}",
        "webhook": f"/webhooks/{webhook}",
    }
