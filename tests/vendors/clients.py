"""The vendors' clients for Python, and Django's. Each sender takes a URL, credentials and a mail, and returns an id."""

import base64
import email.utils
import queue
import threading
from datetime import datetime, timedelta, timezone
from functools import partial
from wsgiref.simple_server import WSGIRequestHandler, make_server

import boto3
import django
import resend
import sendgrid
from django.conf import settings
from sendgrid.helpers import mail as sg

import trial

settings.configure(ALLOWED_HOSTS=["*"], ROOT_URLCONF=__name__, SECRET_KEY="test", INSTALLED_APPS=["django_ses"],
                   SILENCED_SYSTEM_CHECKS=["anymail.W003"])
django.setup()

from anymail.message import AnymailMessage  # noqa: E402
from anymail.signals import tracking  # noqa: E402
from anymail.webhooks import amazon_ses, mailgun, resend as resend_views, sendgrid as sendgrid_views  # noqa: E402
from django.core.mail import get_connection  # noqa: E402
from django.core.wsgi import get_wsgi_application  # noqa: E402
from django.urls import path  # noqa: E402

views = {}
urlpatterns = [path("<name>", lambda request, name: views[name](request))]


def aws_options(url, credentials):
    return {"endpoint_url": url, "region_name": "eu-west-1", "aws_access_key_id": credentials["access_key_id"],
            "aws_secret_access_key": credentials["secret_access_key"]}


def encoded(address):
    """SES takes names only as encoded words."""
    return email.utils.formataddr(email.utils.parseaddr(address))


def by_resend(url, credentials, mail):
    resend.api_url, resend.api_key = url, credentials["key"]
    fields = {name: mail[name] for name in ("from", "to", "cc", "bcc", "reply_to", "subject", "text", "html")}
    file = {"filename": mail["filename"], "content": list(base64.b64decode(mail["file"]))}
    return resend.Emails.send(fields | {"attachments": [file]}, {"idempotency_key": mail["key"]} if "key" in mail else None)["id"]


def by_sendgrid(url, credentials, mail):
    message = sg.Mail(mail["from"], mail["to"], mail["subject"], mail["text"], mail["html"])
    message.cc, message.bcc, message.reply_to = mail["cc"], mail["bcc"], mail["reply_to"]
    message.attachment = sg.Attachment(mail["file"], mail["filename"])
    return sendgrid.SendGridAPIClient(credentials["key"], host=url).send(message).headers["X-Message-Id"]


def sendgrid_batch(url, credentials, mail):
    readers = [sg.To(address, substitutions=[sg.Substitution("-name-", name)]) for address, name in mail["readers"].items()]
    message = sg.Mail(mail["from"], readers, mail["subject"], html_content="Hi -name-", is_multiple=True)
    sendgrid.SendGridAPIClient(credentials["key"], host=url).send(message)


def ses_fields(mail):
    content = {"Subject": {"Data": mail["subject"]}, "Body": {"Text": {"Data": mail["text"]}, "Html": {"Data": mail["html"]}}}
    destination = {"ToAddresses": [encoded(mail["to"])], "CcAddresses": [mail["cc"]], "BccAddresses": [mail["bcc"]]}
    return content, {"Destination": destination, "ReplyToAddresses": [mail["reply_to"]]}


def by_ses_v1(url, credentials, mail):
    content, fields = ses_fields(mail)
    client = boto3.client("ses", **aws_options(url, credentials))
    return client.send_email(Source=encoded(mail["from"]), Message=content, **fields)["MessageId"]


def by_ses_v2(url, credentials, mail):
    content, fields = ses_fields(mail)
    content["Attachments"] = [{"FileName": mail["filename"], "RawContent": base64.b64decode(mail["file"])}]
    client = boto3.client("sesv2", **aws_options(url, credentials))
    return client.send_email(FromEmailAddress=encoded(mail["from"]), Content={"Simple": content}, **fields)["MessageId"]


def anymail(vendor, url, credentials):
    options = {"api_key": credentials["key"], "api_url": url + {"resend": "/"}.get(vendor, "/v3/")}
    if vendor == "amazon_ses":
        options = {"client_params": aws_options(url, credentials)}
    return get_connection(f"anymail.backends.{vendor}.EmailBackend", **options)


def django_ses(url, credentials):
    return get_connection("django_ses.SESBackend", aws_region_endpoint=url, aws_region_name="eu-west-1",
                          aws_access_key=credentials["access_key_id"], aws_secret_key=credentials["secret_access_key"])


def by_django(connect, url, credentials, mail):
    message = AnymailMessage(mail["subject"], mail["text"], mail["from"], [mail["to"]], cc=[mail["cc"]], bcc=[mail["bcc"]],
                             reply_to=[mail["reply_to"]], connection=connect(url, credentials))
    message.attach_alternative(mail["html"], "text/html")
    message.attach(mail["filename"], base64.b64decode(mail["file"]))
    return message.send()


def anymail_batch(vendor, placeholder, url, credentials, mail):
    message = AnymailMessage(mail["subject"], "Hi", mail["from"], list(mail["readers"]), connection=anymail(vendor, url, credentials))
    message.attach_alternative(f"Hi {placeholder}", "text/html")
    message.merge_data = {address: {"name": name} for address, name in mail["readers"].items()}
    message.merge_metadata = {address: {"reader": address} for address in list(mail["readers"])[1:]}
    message.esp_extra = {"merge_field_format": "-{}-"} if vendor == "sendgrid" else {}
    message.send()


def other_calls_of_resend(url, credentials):
    resend.api_url, resend.api_key = url, credentials["key"]
    mail = {"from": "you@shop.example", "to": "ann@gmail.example", "subject": "Never", "text": "Hi"}
    later = resend.Emails.send(mail | {"scheduled_at": (datetime.now(timezone.utc) + timedelta(hours=1)).isoformat()})["id"]
    trial.eventually("scheduled", lambda: resend.Emails.get(later)["last_event"] == "scheduled")
    assert resend.Emails.cancel(later)["id"] == later
    trial.eventually("cancelled", lambda: resend.Emails.get(later)["last_event"] == "canceled")
    batch = [mail | {"subject": "Valid"}, mail | {"template": {"id": "a"}}, mail | {"from": "you@stranger.example"}]
    answer = resend.Batch.send(batch, {"batch_validation": "permissive"})
    assert (len(answer["data"]), [error["index"] for error in answer["errors"]]) == (1, [1, 2]), answer
    trial.copies("Valid", 1)


def other_calls_of_ses(url, credentials):
    v1, v2 = (boto3.client(name, **aws_options(url, credentials)) for name in ("ses", "sesv2"))
    assert v1.get_send_quota()["MaxSendRate"] == v2.get_account()["SendQuota"]["MaxSendRate"] > 0
    assert "news.example" in v1.list_identities()["Identities"]
    assert v2.get_email_identity(EmailIdentity="news.example")["IdentityType"] == "DOMAIN"
    address = {"EmailAddress": "a+b@gmail.example"}
    v2.put_suppressed_destination(**address, Reason="COMPLAINT")
    assert v2.get_suppressed_destination(**address)["SuppressedDestination"]["Reason"] == "COMPLAINT"
    listed = v2.list_suppressed_destinations(Reasons=["COMPLAINT"], StartDate=datetime(2020, 1, 1))
    assert [one["EmailAddress"] for one in listed["SuppressedDestinationSummaries"]] == ["a+b@gmail.example"], listed
    v2.delete_suppressed_destination(**address)
    for refused, code in ((lambda: v2.get_suppressed_destination(**address), "NotFoundException"), (v1.list_templates, "InvalidAction")):
        try:
            raise AssertionError(refused())
        except v1.exceptions.ClientError as error:
            assert error.response["Error"]["Code"] == code, error


def anymail_reports_bounces(url, credentials):
    class Quiet(WSGIRequestHandler):
        def log_message(self, *_):
            pass

    events = queue.Queue()
    tracking.connect(lambda event, esp_name, **_: events.put((esp_name, event)), weak=False)
    server = make_server("127.0.0.1", 0, get_wsgi_application(), handler_class=Quiet)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    for name, vendor, view, setting, field in [
        ("resend", "resend", resend_views.ResendTrackingWebhookView, "signing_secret", "secret"),
        ("mailgun", "mailgun", mailgun.MailgunTrackingWebhookView, "webhook_signing_key", "secret"),
        ("sendgrid", "sendgrid", sendgrid_views.SendGridTrackingWebhookView, "tracking_webhook_verification_key", "public_key"),
        ("ses", "amazon_ses", amazon_ses.AmazonSESTrackingWebhookView, "webhook_secret", None),
    ]:
        endpoint = f"http://user:password@127.0.0.1:{server.server_port}/{name}"
        added = trial.call("POST /v1/webhooks", {"name": name, "settings": {"url": endpoint, "format": name}})
        # Django passes only arguments that the class has an attribute for.
        views[name] = type(name, (view,), {setting: None}).as_view(**{setting: (added["webhook"] | added).get(field, "user:password")})
        recipient = f"bounce+{name}@gmail.example"
        message = AnymailMessage("Bounce", "Hi", "you@shop.example", [recipient], tags=["welcome"], metadata={"order": "17"},
                                 connection=anymail(vendor, url, credentials))
        message.send()
        wanted = (view.esp_name, "bounced", recipient)
        while True:
            reporter, event = events.get(timeout=120)
            if (reporter, event.event_type, event.recipient) == wanted:
                break
        assert (event.message_id, event.tags, event.metadata) == (message.anymail_status.message_id, ["welcome"], {"order": "17"}), vars(event)


SENDERS = {
    "python resend": by_resend,
    "python sendgrid": by_sendgrid,
    "python ses v1": by_ses_v1,
    "python ses v2": by_ses_v2,
    "django-ses": partial(by_django, django_ses),
} | {f"anymail {vendor}": partial(by_django, partial(anymail, vendor)) for vendor in ("resend", "mailgun", "sendgrid", "amazon_ses")}
BATCHES = {
    "python sendgrid batch": sendgrid_batch,
    "anymail mailgun batch": partial(anymail_batch, "mailgun", "%recipient.name%"),
    "anymail sendgrid batch": partial(anymail_batch, "sendgrid", "-name-"),
}
OTHER_CALLS = [other_calls_of_resend, other_calls_of_ses, anymail_reports_bounces]
