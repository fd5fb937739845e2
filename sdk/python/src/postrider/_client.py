"""The calls that are more than one request: sending, and following events."""

import base64
import json
import uuid
from email.utils import parsedate_to_datetime
from typing import Any, Callable, Iterable, Iterator, Mapping, Unpack

from . import types
from ._calls import Calls
from ._errors import PostriderError, RecipientsRefusedError, TransportError
from ._transport import api_error, without_aliases

# gRPC's DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, INTERNAL and UNAVAILABLE.
TEMPORARY_CODES = {4, 8, 13, 14}


class Client(Calls):
    """A client of one Postrider installation. Threads can share it."""

    def send(self, **message: Unpack[types.SubmitRequest]) -> types.SubmitResponse:
        """Sends a message once, however often the request has to be repeated.

        Raises RecipientsRefusedError if no recipient was accepted. Otherwise check the `error` of each recipient.
        """
        keyed = prepared(message)
        try:
            response = self._submit("/v1/messages", keyed, recipient_errors)
            if all(recipient["error"] for recipient in response["recipients"]):
                raise RecipientsRefusedError(response)
        except PostriderError as error:
            error.idempotency_key = keyed["idempotency_key"]
            raise
        return response

    def send_batch(self, messages: Iterable[types.SubmitRequest]) -> list[types.SubmitResult]:
        """Sends up to 500 messages. Each result has either `accepted` or `refused`."""
        keyed = [prepared(message) for message in messages]
        try:
            return self._submit("/v1/messages/batch", {"messages": keyed}, batch_errors)["results"]
        except PostriderError as error:
            error.idempotency_keys = [message["idempotency_key"] for message in keyed]
            raise

    def watch_events(self, **fields: Unpack[types.WatchEventsParams]) -> Iterator[types.WatchResponse]:
        """Yields events as they happen, and reconnects without missing any. `event` is None if only the cursor moves."""
        retries = 0
        while True:
            try:
                with self._open("GET", "/v1/events", fields) as response:
                    retries = 0
                    if not fields.get("after_cursor") and not fields.get("since"):
                        fields["since"] = parsedate_to_datetime(response.headers["Date"])
                    for answer in server_sent(response):
                        fields["since"], fields["after_cursor"] = None, answer["cursor"]  # type: ignore[typeddict-item]
                        yield answer
                if fields.get("until_now"):
                    return
                raise TransportError("the stream of events ended")
            except PostriderError as error:
                if not self._wait_after(error, retries):
                    raise
            retries += 1

    def _submit(self, path: str, request: Mapping[str, Any], errors_of: Callable[[Any], list[types.SubmitError]]) -> Any:
        """Repeats a request until its answer has no temporary error. If retries run out, returns the last answer."""
        retries, answer = 0, None
        while True:
            try:
                answer = self._once("POST", path, request)
                waits = [float(str(error["retry_after"] or "0s")[:-1]) for error in errors_of(answer)
                         if error["code"] in TEMPORARY_CODES and error["reason"] != "MESSAGE_OVER_QUOTA"]
                if not waits or not self._wait(retries, min(waits)):
                    return answer
            except PostriderError as error:
                if not self._wait_after(error, retries):
                    if answer:
                        return answer
                    raise
            retries += 1


def prepared(message: Mapping[str, Any]) -> dict[str, Any]:
    """The message with its bytes in base64, and with an idempotency key."""
    fields = in_base64(without_aliases(message), "raw")
    if isinstance(files := fields.get("attachments"), (list, tuple)):
        fields["attachments"] = [in_base64(file, "content") if isinstance(file, Mapping) else file for file in files]
    # The server reads this spelling too, so a random key must not replace it.
    camel_case = fields.pop("idempotencyKey", None)
    return fields | {"idempotency_key": fields.get("idempotency_key") or camel_case or str(uuid.uuid4())}


def in_base64(fields: Mapping[str, Any], name: str) -> dict[str, Any]:
    value = fields.get(name)
    if isinstance(value, str):
        raise TypeError(f"{name}: must be bytes; use text.encode() for text, or base64.b64decode(text) for base64")
    is_bytes = isinstance(value, (bytes, bytearray, memoryview))
    return {**fields, name: base64.b64encode(fields[name]).decode()} if is_bytes else dict(fields)


def recipient_errors(response: types.SubmitResponse) -> list[types.SubmitError]:
    return [recipient["error"] for recipient in response["recipients"] if recipient["error"]]


def batch_errors(response: Any) -> list[types.SubmitError]:
    return [error for result in response["results"]
            for error in ([result["refused"]] if "refused" in result else recipient_errors(result["accepted"]))]


def server_sent(lines: Iterable[bytes]) -> Iterator[Any]:
    is_error = False
    for line in lines:
        is_error = is_error or line.startswith(b"event: error")
        if line.startswith(b"data: "):
            if is_error:
                raise api_error(line[6:], 500)
            yield json.loads(line[6:])
