"""Has django-anymail's views read webhooks in the formats of Resend, Mailgun, SendGrid and SES.

Each view must report the bounces with the id that sending returned, and refuse another key. Runs inside with-trial.sh.
"""

import json
import os
import queue
import threading
import urllib.request
from wsgiref.simple_server import WSGIRequestHandler, make_server

import django
from django.conf import settings

settings.configure(ALLOWED_HOSTS=["*"], ROOT_URLCONF=__name__, SECRET_KEY="test")
django.setup()

from anymail.signals import tracking
from anymail.webhooks import amazon_ses, mailgun, resend, sendgrid
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

# The view of each format, its setting with the key, and the field of our answers that has that key.
FORMATS = {
    "resend": (resend.ResendTrackingWebhookView, "signing_secret", "secret"),
    "mailgun": (mailgun.MailgunTrackingWebhookView, "webhook_signing_key", "secret"),
    "sendgrid": (sendgrid.SendGridTrackingWebhookView, "tracking_webhook_verification_key", "public_key"),
    "ses": (amazon_ses.AmazonSESTrackingWebhookView, "webhook_secret", None),
}
PASSWORD = "user:right"
views, events = {}, queue.Queue()
urlpatterns = [path("<name>", lambda request, name: views[name](request) if name in views else HttpResponse(status=503))]


def report(sender, event, esp_name, **_):
    events.put((esp_name, event))


class Quiet(WSGIRequestHandler):
    def log_message(self, *_):
        pass


def call(route, body):
    request = urllib.request.Request(os.environ["POSTRIDER_SERVER"] + route, json.dumps(body).encode())
    request.add_header("Authorization", "Bearer " + os.environ["POSTRIDER_API_KEY"])
    with urllib.request.urlopen(request) as answer:
        return json.load(answer)


def trust(name, key):
    view, setting, _ = FORMATS[name]
    # Django passes only arguments that the class has an attribute for.
    views[name] = type(name, (view,), {setting: None}).as_view(**{setting: key})


def status_of_test(name):
    return call(f"/v1/webhooks/{name}/test", {})["status"]


tracking.connect(report)
server = make_server("127.0.0.1", 0, get_wsgi_application(), handler_class=Quiet)
threading.Thread(target=server.serve_forever, daemon=True).start()

for name, (_, _, field) in FORMATS.items():
    url = f"http://{PASSWORD}@127.0.0.1:{server.server_port}/{name}"
    added = call("/v1/webhooks", {"name": name, "settings": {"url": url, "format": name}})
    first = added["webhook"] | added
    trust(name, first.get(field, PASSWORD))
    assert status_of_test(name) == 200, name
    # After two rotations the first key signs nothing.
    latest = [call(f"/v1/webhooks/{name}/rotate", {}) for _ in range(2)][-1]
    trust(name, first.get(field, "user:wrong"))
    assert status_of_test(name) == 400, name
    trust(name, latest.get(field, PASSWORD))

recipients = {"ann@Gmail.example": "delivered", "bounce@gmail.example": "bounced",
              "latebounce@gmail.example": "bounced", "complaint@gmail.example": "complained"}
sent = call("/v1/messages", {"from": "you@shop.example", "to": list(recipients), "subject": "Grüße", "text": "Hello",
                             "tags": {"welcome": "", "order": 17}, "headers": {"X-Metadata": '{"order": "17"}'}})
ids = {"Resend": sent["message_id"], "Amazon SES": sent["message_id"],
       "Mailgun": sent["header_message_id"], "SendGrid": sent["header_message_id"]}
missing = {(vendor, *outcome) for vendor in ids for outcome in recipients.items()}
while missing:
    try:
        vendor, event = events.get(timeout=120)
    except queue.Empty:
        raise SystemExit(f"never reported: {sorted(missing)}") from None
    if event.recipient != "test@postrider.invalid":
        assert event.event_type != "unknown" and event.timestamp, vars(event)
        assert (event.message_id, event.tags, event.metadata) == (ids[vendor], ["welcome"], {"order": "17"}), vars(event)
        missing.discard((vendor, event.recipient, event.event_type))
print("ok:", ", ".join(ids))
