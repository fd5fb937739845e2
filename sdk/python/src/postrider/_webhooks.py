"""Checks the signature of a webhook request (https://www.standardwebhooks.com)."""

import base64
import hmac
import json
import time
from typing import Mapping, TypedDict

from . import types
from ._errors import WebhookError

# How many seconds the time of a request may differ from this machine's.
TOLERANCE = 300


class WebhookEvent(TypedDict):
    type: str
    timestamp: str
    data: types.Event


def verify_webhook(body: bytes, headers: Mapping[str, str], secret: str) -> list[WebhookEvent]:
    """Returns the events of a request, or raises WebhookError. `body` must be exactly the bytes that arrived."""
    if not isinstance(body, (bytes, bytearray)):
        raise TypeError("body: pass the bytes that arrived, such as request.get_data() in Flask or request.body in Django")
    key = base64.b64decode(secret.strip().removeprefix("whsec_"), validate=True)
    if not key:
        raise ValueError("secret: is empty; pass the webhook's secret, which begins with whsec_")
    known = {name.lower(): value for name, value in headers.items()}
    id, timestamp, signatures = (known.get(f"webhook-{name}", "") for name in ("id", "timestamp", "signature"))
    digest = hmac.digest(key, f"{id}.{timestamp}.".encode(errors="replace") + body, "sha256")
    expected = b"v1," + base64.b64encode(digest)
    if not any(hmac.compare_digest(one, expected) for one in signatures.encode(errors="replace").split()):
        raise WebhookError("the signature is missing or wrong; check the secret, and pass the body unparsed")
    if not timestamp.isdecimal() or abs(time.time() - int(timestamp)) > TOLERANCE:
        raise WebhookError("the request's time differs from this machine's by more than 5 minutes")
    return json.loads(body) if body.startswith(b"[") else [json.loads(line) for line in body.splitlines() if line]
