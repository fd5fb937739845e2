"""Sends through the vendors' own clients for Python and Node, changed only in URL and key.

The truth is what the simulator has received. Run it with `make interop WHAT=vendors`. Arguments name single checks.
"""

import base64
import json
import os
import subprocess
import sys
import time
import traceback
from functools import partial
from pathlib import Path

import clients
import trial
from trial import KEY, SERVER, Proxy, copies

FILE = bytes(range(256)) * 1200
RECEIPT = {
    "from": "Shöp <orders@shop.example>",
    "to": '"Lee, Änn" <ann@gmail.example>',
    "cc": "bob@gmail.example",
    "bcc": "eve@gmail.example",
    "reply_to": "help@shop.example",
    "text": "Thank you & 1+1=2.",
    "html": "<p>Thank you, Änn.</p>",
    "filename": "Rechnung für Ann.pdf",
    "file": base64.b64encode(FILE).decode(),
}
# These cannot attach a file.
WITHOUT_FILES = {"python ses v1", "node ses v1"}
# These retry by themselves, or have an idempotency key.
REPEATABLE = ["python ses v1", "python ses v2", "node ses v1", "node ses v2", "python resend", "node resend"]


def node(name, url, credentials, mail):
    request = json.dumps({"name": name, "url": url, "credentials": credentials, "mail": mail})
    done = subprocess.run(["node", Path(__file__).with_name("clients.cjs")], input=request, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(done.stderr)
    return json.loads(done.stdout)


def check_receipt(name, send):
    subject = f"Grüße from {name}"
    assert send(SERVER, CREDENTIALS, RECEIPT | {"subject": subject}), name
    received = copies(subject, 3)
    assert sorted(received) == ["ann@gmail.example", "bob@gmail.example", "eve@gmail.example"], name
    for mail in received.values():
        shown = [[(it.display_name, it.addr_spec) for it in mail[field].addresses] for field in ("From", "To", "Cc", "Reply-To")]
        assert shown == [[("Shöp", "orders@shop.example")], [("Lee, Änn", "ann@gmail.example")],
                         [("", "bob@gmail.example")], [("", "help@shop.example")]], (name, shown)
        assert "Bcc" not in mail, name
        for kind, field in (("plain", "text"), ("html", "html")):
            body = mail.get_body([kind]).get_content().strip()
            assert body == RECEIPT[field], (name, body)
        files = [(it.get_filename(), it.get_content()) for it in mail.iter_attachments()]
        assert name in WITHOUT_FILES or files == [(RECEIPT["filename"], FILE)], (name, [it[0] for it in files])


def check_values(name, send):
    readers = {f"reader{number}@gmail.example": f"<b>Änn {number}</b>" for number in range(3)}
    send(SERVER, CREDENTIALS, {"from": RECEIPT["from"], "subject": name, "readers": readers})
    for address, mail in copies(name, len(readers)).items():
        assert (mail["To"], mail.get_body(["html"]).get_content().strip()) == (address, f"Hi {readers[address]}"), name


def check_refused(name, send, text, credentials, mail):
    try:
        send(SERVER, credentials, RECEIPT | {"subject": "Never", "file": "YQ=="} | mail)
    except Exception as error:
        said = f"{error} {getattr(error, 'body', '')}"
        assert text in said, (name, said)
    else:
        raise AssertionError(f"{name} was not refused")


def check_sent_once(name, send):
    """The first answer is lost. The client repeats the call, or its caller does."""
    mail = RECEIPT | {"subject": f"Once by {name}", "key": f"once by {name}"}
    with Proxy(dropping=1) as proxy:
        try:
            send(proxy.url, CREDENTIALS, mail)
        except Exception:
            assert "resend" in name, name
            send(proxy.url, CREDENTIALS, mail)
        assert proxy.dropping == 0, name
    copies(mail["subject"], 3)


def check_changed_byte(name, send):
    with Proxy(replacing=(b"Never", b"Naver")) as proxy:
        check_refused(name, lambda _, *rest: send(proxy.url, *rest), "signature does not match", CREDENTIALS, {})


def check_sender(name, send):
    check_receipt(name, send)
    check_refused(name, send, "unknown or revoked", WRONG, {})
    check_refused(name, send, "stranger.example", CREDENTIALS, {"from": "you@stranger.example"})
    if name in REPEATABLE:
        check_sent_once(name, send)
    if " ses v" in name:
        check_changed_byte(name, send)


os.environ["NODE_PATH"] = os.path.abspath(".tools/vendors/node_modules")
CREDENTIALS = {"key": KEY} | trial.call("POST /v1/identity/aws-credentials")
WRONG = {"key": "postrider_" + "x" * 32, "access_key_id": "A" * 20, "secret_access_key": "x" * 40}
trial.call("PATCH /v1/tenants/default", {"tracking": {"opens": False, "clicks": False}})
trial.add_domain("news.example")
senders = clients.SENDERS | {f"node {name}": partial(node, name) for name in
                             ["resend", "mailgun", "sendgrid", "ses v1", "ses v2", "nodemailer"]}
batches = clients.BATCHES | {f"node {name}": partial(node, name) for name in ["mailgun batch", "sendgrid batch"]}
checks = {name: partial(check_sender, name, send) for name, send in senders.items()}
checks |= {name: partial(check_values, name, send) for name, send in batches.items()}
checks |= {f"python {check.__name__}": partial(check, SERVER, CREDENTIALS) for check in clients.OTHER_CALLS}
checks |= {f"node {name}": partial(node, name, SERVER, CREDENTIALS, {"from": RECEIPT["from"]}) for name in
           ["other calls of resend", "other calls of mailgun", "other calls of ses"]}
failed = []
for name in sys.argv[1:] or checks:
    try:
        checks[name]()
        print("ok:", name, flush=True)
    except Exception:
        traceback.print_exc(limit=4)
        failed.append(name)
assert not failed, failed

time.sleep(2)
copies("Never", 0)
for name in set(REPEATABLE).intersection(sys.argv[1:] or checks):
    copies(f"Once by {name}", 3)
