"""Fills the trial with sample mail, and takes the pictures of the console. `make generate WHAT=pictures` runs it.

Usage: pictures.py [DIRECTORY]

With a directory, it also gets a picture of every page: light, dark, and on a phone.
"""

import email
import email.policy
import glob
import os
import random
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

from playwright.sync_api import sync_playwright

from trial import ADMIN_KEY, CONSOLE, DIRECTORY, LOGIN_LINK, PATIENCE, call, eventually, launch, ledger, pages, send

IMAGES = Path(__file__).parents[2] / "docs/images"
LOOKS = {"light": ("light", 1360, 892), "dark": ("dark", 1360, 900), "phone": ("light", 390, 800)}
NAMES = "ann ben carla david emma felix grace hugo ines jonas kim lena marco nora omar paula".split()
DOMAINS = ["gmail.example"] * 6 + ["outlook.example"] * 3 + ["yahoo.example"] * 2 + ["fastmail.example"]
SUBJECTS = ["Your receipt for order {}", "Order {} is on its way", "Reset your password", "Welcome to the shop"]
# Each campaign's subject, and how many days ago its earlier parts were sent.
CAMPAIGNS = {"winter-sale": ("The winter sale starts today", [0, 1]), "newsletter-51": ("What is new this week", [7]), "gift-guide": ("Ten gifts under 50 euros", [14, 21])}
HTML = """<body style="margin:0;padding:40px;background:#f4f4f5;font:15px/1.6 sans-serif"><div style="max-width:480px;margin:auto;padding:32px;background:#fff;border-radius:12px">
<h2>Thank you, Ann</h2><p>We have received your order, and will ship it tomorrow.</p><p><a href="https://shop.example/orders">See your order</a></p></div>"""
BULK = {"class": "bulk", "headers": {"List-Unsubscribe": "<https://shop.example/unsubscribe>"}}
SALE = """<p><a href="https://shop.example/sale">The sale</a> <a href="https://shop.example/sale/boots?from=newsletter">Boots</a> <a href="https://shop.example/stores">Stores</a></p>"""

# The charts need a month, and the trial is a minute old. So today's counts are copied to earlier days, in varying amounts, and get opens and clicks.
HISTORY = """
CREATE TEMP TABLE days (campaign text, ago int, amount float, trouble float);
INSERT INTO days VALUES {days};
INSERT INTO counts (tenant, hour, series, provider, source, measure, detail, recipients)
SELECT counts.tenant, date_trunc('day', hour) - ago * interval '1 day', series, provider, source, CASE WHEN measure IN ('queued', 'deferred') THEN 'delivered' ELSE measure END,
       CASE WHEN measure IN ('queued', 'deferred') THEN '300' ELSE detail END,
       sum(recipients * amount * CASE measure WHEN 'bounced' THEN trouble WHEN 'complained' THEN trouble / 6 ELSE 1 END)
FROM counts JOIN series ON id = series JOIN days USING (campaign) GROUP BY 1, 2, 3, 4, 5, 6, 7 ON CONFLICT DO NOTHING;
INSERT INTO counts (tenant, hour, series, provider, source, measure, detail, recipients)
SELECT tenant, hour, series, provider, source, name, '', sum(recipients * share) FROM counts, (VALUES ('opened', 0.43), ('clicked', 0.08), ('unsubscribed', 0.002)) AS shares (name, share)
WHERE measure = 'delivered' GROUP BY 1, 2, 3, 4, 5, 6 ON CONFLICT DO NOTHING;
INSERT INTO series SELECT tenant, day - ago, id, from_domain, campaign, class, tags FROM series JOIN days USING (campaign) ON CONFLICT DO NOTHING;
"""


def send_samples():
    """Returns the id of a message that waits."""
    random.seed(1)
    call("POST /v1/keys", {"tenant": "default", "name": "support", "scopes": ["read", "content"]}, ADMIN_KEY)
    call("POST /v1/domains", {"name": "news.example"})
    call("POST /v1/tenants", {"name": "globex", "quotas": {"messages_per_day": 500000}}, ADMIN_KEY)
    mail = []
    for number in range(400):
        name = {7: "bounce", 57: "spam", 107: "bounce", 157: "complaint"}.get(number % 199, random.choice(NAMES))
        to = f"{name}{'.' if name in NAMES else '+'}{number}@{random.choice(DOMAINS)}"
        campaign = random.choice([*CAMPAIGNS, "", "", ""])
        subject = CAMPAIGNS[campaign][0] if campaign else random.choice(SUBJECTS).format(48000 + number)
        mail.append((to, subject, {"campaign": campaign, **BULK} if campaign else {}))
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda one: send(one[0], one[1], **one[2]), mail))
    eventually("the mail was tried", lambda: (total := call("GET /v1/statistics")["total"])["recipients"] >= len(mail) and total["queued"] == 0)
    invoice = {"filename": "Invoice 48412.pdf", "content_type": "application/pdf", "content": "JVBERi0xLjcK" * 2000}
    waiting = send("full@yahoo.example", "Your receipt for order 48412", html=HTML, attachments=[invoice], tags={"order": "48412"})
    eventually("the message waits", lambda: ledger("full@yahoo.example"))
    send("ann@gmail.example", "Welcome to the shop")
    return waiting


def add_history():
    days = [("", ago, (50 - ago * 0.6) * (0.6 if ago % 7 in (5, 6) else 1) * random.uniform(0.9, 1.1)) for ago in range(30)]
    days += [(name, ago, random.uniform(50, 90)) for name, (_, earlier) in CAMPAIGNS.items() for ago in earlier]
    values = ", ".join(f"('{name}', {ago}, {amount}, {random.uniform(0.6, 1.4)})" for name, ago, amount in days)
    psql = shutil.which("psql") or sorted(glob.glob("/usr/lib/postgresql/*/bin/psql"))[-1]
    socket = next(DIRECTORY.rglob(".s.PGSQL.5432")).parent
    subprocess.run([psql, "--quiet", "--host", socket, "--username", "postrider", "postgres", "--command", HISTORY.format(days=values)], check=True)


def send_campaign(name, subject, recipients, **more):
    message = {"from": "news@shop.example", "subject": subject, "html": SALE, "campaign": name, **BULK, **more}
    call("POST /v1/messages", {**message, "personalizations": [{"to": to} for to in recipients]})


def add_campaigns():
    """One that is read, one that the guard pauses, and one for next week."""
    people = [f"{random.choice(NAMES)}.{number}@{random.choice(DOMAINS)}" for number in range(1000, 1460)]
    send_campaign("spring-sale", "Spring starts here", people[:120] + ["full+1@yahoo.example", "bounce+1@gmail.example"])
    send_campaign("old-list", "We miss you", [f"bounce+{number}@gmail.example" if number % 4 == 0 else people[number] for number in range(120, 320)])
    eventually("the guard pauses the list", lambda: call("GET /v1/suspensions")["suspensions"])
    send_campaign("old-list", "We miss you", people[320:420])
    send_campaign("new-year", "Happy new year", people[420:], send_at=(datetime.now(timezone.utc) + timedelta(days=5)).isoformat())


def read_campaign():
    """Opens the simulator's mail, and follows some of its links."""
    for file in Path(os.environ["INBOX"]).glob("*.eml"):
        mail = email.message_from_bytes(file.read_bytes(), policy=email.policy.default)
        if mail["Subject"] == "Spring starts here" and random.random() < 0.45:
            html = mail.get_body(["html"]).get_content()
            link = random.choices([*re.findall('href="(.*?)"', html)[:3], None], [5, 3, 1, 12])[0]
            for url in map(urlsplit, filter(None, [*re.findall('src="(.*?)"', html), link])):
                connection = HTTPConnection(url.netloc)
                connection.request("GET", url.path, headers={"User-Agent": "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0"})
                connection.getresponse().read()


def take_all(page, waiting, directory):
    call("POST /v1/webhooks", {"name": "shop", "settings": {"url": "http://127.0.0.1:9/postrider", "kinds": ["bounced", "complained"]}})
    add_campaigns()
    call("PUT /v1/warm-ups/default", {"first_stage": 6}, ADMIN_KEY)
    for name, role in [("olga", "owner"), ("sam", "support"), ("vera", "viewer")]:
        call(f"PUT /v1/users/{name}@shop.example", {"tenant": "default", "role": role}, ADMIN_KEY)
    dead = call("GET /v1/log?statuses=bounced&bounce_class=invalid_recipient")["entries"][0]
    before_reading = {
        "login": "/login",
        "login-link": "/login/link/token",
        "search": "/messages?q=ann",
        "bounce": f"/messages/{dead['job_id']}",
        "paused": "/campaign?name=old-list",
        "scheduled": "/campaign?name=new-year",
        "suspended": "/queue/suspended?owner=default&campaign=old-list",
    }
    for paths in [before_reading, pages(waiting, dead["recipient"].replace("+", "%2B"), "spring-sale", "news.example", "shop")]:
        for name, path in paths.items():
            for look in LOOKS:
                take(page, path, look, directory / f"{name}-{look}.png", full_page=True)
        # Clicks right after a delivery would count as those of machines.
        if paths is before_reading:
            read_campaign()


def take(page, path, look, file, full_page=False):
    scheme, width, height = LOOKS[look]
    page.emulate_media(color_scheme=scheme)
    page.set_viewport_size({"width": width, "height": height})
    page.goto(CONSOLE + path)
    if full_page:
        page.set_viewport_size({"width": width, "height": min(page.evaluate("document.documentElement.scrollHeight"), 2400)})
    page.screenshot(path=file)


def main():
    waiting = send_samples()
    add_history()
    with sync_playwright() as playwright:
        page = launch(playwright).new_page(device_scale_factor=1.5)
        page.set_default_timeout(PATIENCE * 1000)
        page.goto(LOGIN_LINK)
        take(page, "/", "light", IMAGES / "console.png")
        take(page, f"/messages/{waiting}", "dark", IMAGES / "console-message.png")
        for directory in sys.argv[1:]:
            take_all(page, waiting, Path(directory))


if __name__ == "__main__":
    main()
