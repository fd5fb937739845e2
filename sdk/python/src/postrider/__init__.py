"""Send email through Postrider."""

from . import types
from ._client import Client
from ._errors import ApiError, PostriderError, RecipientsRefusedError, TransportError, WebhookError
from ._webhooks import WebhookEvent, verify_webhook

__all__ = [
    "ApiError", "Client", "PostriderError", "RecipientsRefusedError", "TransportError", "WebhookError", "WebhookEvent",
    "types", "verify_webhook",
]
