"""Has a real Ghost send a newsletter, and compares its counts with the simulator's. Run it with `make interop WHAT=ghost`.

The answer to Ghost's first batch is dropped, so Ghost repeats it. MEMBERS changes the number of members.
"""

import html
import http.cookiejar
import json
import os
import re
import shutil
import socket
import sqlite3
import subprocess
import time
import urllib.error
import urllib.request
import uuid
from pathlib import Path

import trial

GHOST, CONTENT = Path(".tools/ghost").resolve(), Path(os.environ["TRIAL"]) / "ghost"
MEMBERS = int(os.environ.get("MEMBERS", 1000))
OWNER = {"name": "Owner", "email": "owner@shop.example", "password": "Yq7-not-guessed-4Zk", "blogTitle": "Blog"}
# The member whose name has a line break.
EVE = 3
BROWSER = "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0"
# Ghost reads events every five minutes. This makes it do so every ten seconds.
HURRIED = """
require("./index.js");
setInterval(() => {
  const { StartEmailAnalyticsJobEvent } = require("./core/server/services/email-analytics/events/start-email-analytics-job-event");
  require("@tryghost/domain-events").dispatch(StartEmailAnalyticsJobEvent.create());
}, 10_000);
"""

with socket.create_server(("127.0.0.1", 0)) as free:
    PORT = free.getsockname()[1]
URL = f"http://127.0.0.1:{PORT}"
session = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar()))


def admin(route, body=None):
    method, path = route.split()
    headers = {"Content-Type": "application/json", "Origin": URL}
    request = urllib.request.Request(f"{URL}/ghost/api/admin{path}", body and json.dumps(body).encode(), headers, method=method)
    try:
        with session.open(request) as answer:
            content = answer.read()  # Ghost has saved a session only when its answer ends.
            return json.loads(content) if "json" in answer.headers.get("Content-Type", "") else {}
    except urllib.error.HTTPError as error:
        raise OSError(f"{route}: {error.read()[:500]}") from None


def start(mailgun_url):
    shutil.copytree(GHOST / "package/content", CONTENT)
    settings = {
        "NODE_ENV": "production", "url": URL, "server__port": PORT, "paths__contentPath": CONTENT,
        "database__client": "sqlite3", "database__connection__filename": CONTENT / "data/ghost.db",
        "security__staffDeviceVerification": "false", "privacy__useGravatar": "false", "updateCheck__enabled": "false",
        "mail__transport": "stub", "mail__from": "news@shop.example",
        "bulkEmail__batchSize": 500,  # Ghost cannot write larger batches to SQLite.
        "bulkEmail__mailgun__baseUrl": mailgun_url, "bulkEmail__mailgun__apiKey": trial.KEY, "bulkEmail__mailgun__domain": "shop.example",
    }
    environment = os.environ | {name: str(value) for name, value in settings.items()}
    log = (CONTENT / "output").open("w")
    return subprocess.Popen([GHOST / "node/bin/node", "-e", HURRIED], cwd=GHOST / "package", env=environment, stdout=log, stderr=log)


def is_up():
    try:
        return admin("GET /authentication/setup/")
    except OSError:
        return None


def address(number):
    # More complaints would make the guard pause the newsletter.
    kind = "complaint" if number == 2 else {0: "bounce", 1: "latebounce"}.get(number % 200, "reader")
    return f"{kind}+{number}@gmail.example"


def add_members(newsletter_id):
    """Writes to Ghost's database, because its API is slow for so many."""
    with sqlite3.connect(CONTENT / "data/ghost.db", timeout=60) as database:
        for number in range(MEMBERS):
            member = f"{number:024x}"
            database.execute("INSERT INTO members (id, uuid, transient_id, email, name, created_at) VALUES (?, ?, ?, ?, ?, datetime())",
                             (member, str(uuid.uuid4()), str(uuid.uuid4()), address(number), "Eve\nEvil" if number == EVE else f"Änn <{number}>"))
            database.execute("INSERT INTO members_newsletters VALUES (?, ?, ?)", (member, member, newsletter_id))


def publish():
    admin("POST /authentication/setup/", {"setup": [OWNER]})
    admin("POST /session/", {"username": OWNER["email"], "password": OWNER["password"]})
    newsletter = admin("GET /newsletters/")["newsletters"][0]
    add_members(newsletter["id"])
    # Ghost sends the members' names only if the newsletter uses them.
    post = admin("POST /posts/?source=html", {"posts": [{"title": "Grüße", "html": "<p>Hello %%{name}%%, the news.</p>"}]})["posts"][0]
    change = {"posts": [{"status": "published", "updated_at": post["updated_at"]}]}
    return admin(f"PUT /posts/{post['id']}/?newsletter={newsletter['slug']}", change)["posts"][0]["email"]["id"]


def check(email_id, proxy):
    def email():
        return admin(f"GET /emails/{email_id}/")["emails"][0]

    trial.eventually("Ghost has sent", lambda: email()["status"] in ("submitted", "failed"), 300)
    assert (email()["status"], proxy.dropping) == ("submitted", 0), email()["error"]
    everybody = [address(number) for number in range(MEMBERS)]
    trial.eventually("the deliveries", lambda: len(trial.ledger()) >= MEMBERS, 600)
    dead = [entry for entry in trial.ledger() if entry["outcome"] == "rejected"]
    copies = trial.copies("Grüße", MEMBERS - len(dead))
    uuids = dict(sqlite3.connect(CONTENT / "data/ghost.db", timeout=60).execute("SELECT email, uuid FROM members"))
    for recipient, mail in copies.items():
        link = re.fullmatch(r"<(http[^>]*)>", mail["List-Unsubscribe"].strip())
        assert mail["To"] == recipient and link and f"uuid={uuids[recipient]}" in link[1], mail["List-Unsubscribe"]
        assert set(re.findall(r"unsubscribe/\?uuid=([-0-9a-f]+)", mail.get_body(["html"]).get_content())) == {uuids[recipient]}
    greeting = copies[address(EVE)].get_body(["plain"]).get_content()
    assert re.search(r"Hello Eve\r?\nEvil,", greeting), greeting
    time.sleep(15)  # An open right after the delivery counts as a scanner's.
    readers = [recipient for recipient in copies if recipient.startswith("reader")][::4]
    for recipient in readers:
        pixel = re.findall(r'<img[^>]* src="(http://localhost:[^"]*)"', copies[recipient].get_body(["html"]).get_content())[-1]
        urllib.request.urlopen(urllib.request.Request(html.unescape(pixel), headers={"User-Agent": BROWSER})).close()
    late = sum(one.startswith("latebounce") for one in everybody)
    expected = {"email_count": MEMBERS, "delivered_count": len(copies), "failed_count": len(dead) + late, "opened_count": len(readers)}
    try:
        trial.eventually("Ghost's counts", lambda: expected.items() <= email().items(), 600)
    finally:
        print("expected:", expected, "\nGhost:   ", {name: email()[name] for name in expected})
    trial.eventually("Ghost removes the complaints", lambda: all(one["reason"] != "complaint" for one in trial.call("GET /v1/suppressions")["suppressions"]))
    trial.copies("Grüße", len(copies))


trial.call("PATCH /v1/tenants/default", {"tracking": {"opens": False, "clicks": False, "mode": "individual"}})
with trial.Proxy(dropping=1) as lossy:
    ghost = start(lossy.url)
    try:
        trial.eventually("Ghost starts", lambda: ghost.poll() is not None or is_up(), 300)
        check(publish(), lossy)
    except BaseException:
        for file in [CONTENT / "output", *CONTENT.glob("logs/*.error.log")]:
            print(*(line[:1000] for line in file.read_text().splitlines()[-10:]), sep="\n")
        raise
    finally:
        ghost.kill()
print("ok: Ghost")
