from . import types


class PostriderError(Exception):
    """The base of all errors."""

    #: From `Client.send`: sending the same message with this key again cannot duplicate it.
    idempotency_key: str | None = None
    #: From `Client.send_batch`: the same for each message, in their order.
    idempotency_keys: list[str] | None = None


class ApiError(PostriderError):
    """The server refused the request."""

    def __init__(self, detail: str, status: int = 0, reason: str = "",
                 errors: list[types.FieldError] | None = None, retry_after: float = 0):
        super().__init__(detail)
        #: The HTTP status.
        self.status = status
        #: A stable name, such as "QUOTA_EXCEEDED". Empty if a proxy answered.
        self.reason = reason
        #: The invalid fields.
        self.errors = errors or []
        #: Seconds until a retry can succeed, or 0.
        self.retry_after = retry_after


class TransportError(PostriderError):
    """No answer came. The request may have been carried out."""


class RecipientsRefusedError(PostriderError):
    """Every recipient of a message was refused."""

    def __init__(self, response: types.SubmitResponse):
        super().__init__(response)
        #: It has the error of each recipient.
        self.response = response

    def __str__(self) -> str:
        return "; ".join(f"{one['recipient']}: {one['error']['detail']}" for one in self.response["recipients"] if one["error"])


class WebhookError(PostriderError):
    """A webhook request is not from Postrider, or is too old."""
