"""Sends a receipt for each line "ORDER RECIPIENT" of the standard input. See ../README.md."""

import os
import random
import sys
import time
from pathlib import Path
from urllib.parse import urlsplit

import grpc
from google.rpc import error_details_pb2
from grpc_status import rpc_status
from postrider.v1 import submission_pb2, submission_pb2_grpc

DEADLINE = 60
# Postrider remembers an idempotency key for 24 hours.
RETRY_FOR = 3600
TEMPORARY = {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.INTERNAL}
# The codes of a recipient that a retry does not change: OK, INVALID_ARGUMENT (malformed), FAILED_PRECONDITION (suppressed).
FINAL = {0, 3, 9}


def connect(server):
    if not server.startswith(("http://", "https://")):
        raise ValueError("POSTRIDER_SERVER needs http:// or https://")
    url = urlsplit(server)
    options = [
        ("grpc.service_config", Path("../service_config.json").read_text()),
        ("grpc.keepalive_time_ms", 10_000),
        ("grpc.keepalive_timeout_ms", 10_000),
        ("grpc.http2.ping_timeout_ms", 10_000),
        ("grpc.http2.max_pings_without_data", 0),
    ]
    if url.scheme == "http":
        return grpc.insecure_channel(f"dns:///{url.netloc}", options)
    ca_file = os.environ.get("POSTRIDER_CA_FILE")
    credentials = grpc.ssl_channel_credentials(Path(ca_file).read_bytes() if ca_file else None)
    return grpc.secure_channel(f"dns:///{url.netloc}", credentials, options)


def detail(error, kind):
    """Returns the error's detail of this type, or None."""
    status = rpc_status.from_call(error)
    found = kind()
    return found if status and any(packed.Unpack(found) for packed in status.details) else None


def submit(stub, request):
    """Retries until the response is final. The request must have an idempotency key."""
    metadata = [("authorization", "Bearer " + os.environ["POSTRIDER_API_KEY"])]
    end = time.monotonic() + RETRY_FOR
    backoff = 0.25
    while True:
        pause = backoff
        try:
            response = stub.Submit(request, metadata=metadata, timeout=DEADLINE)
            for one in response.recipients:
                pause = max(pause, one.error.retry_after.ToTimedelta().total_seconds())
            if all(one.error.code in FINAL for one in response.recipients) or time.monotonic() + pause > end:
                return response
            cause = "a recipient has a temporary error"
        except grpc.RpcError as error:
            if retry := detail(error, error_details_pb2.RetryInfo):
                pause = max(pause, retry.retry_delay.ToTimedelta().total_seconds())
            if not (retry or error.code() in TEMPORARY) or time.monotonic() + pause > end:
                raise
            cause = describe(error)
        print(f"retrying {request.idempotency_key}: {cause}", file=sys.stderr)
        time.sleep(pause * random.uniform(1, 1.5))
        backoff = min(2 * backoff, 30)


def describe(error):
    info = detail(error, error_details_pb2.ErrorInfo)
    bad_request = detail(error, error_details_pb2.BadRequest)
    fields = [violation.field for violation in bad_request.field_violations] if bad_request else []
    return f"{info.reason if info else error.code().name} {fields}: {error.details()}"


def main():
    with connect(os.environ.get("POSTRIDER_SERVER", "http://127.0.0.1:50051")) as channel:
        stub = submission_pb2_grpc.SubmissionStub(channel)
        for line in sys.stdin:
            order, recipient = line.split()
            request = submission_pb2.SubmitRequest(
                idempotency_key=f"receipt/{order}",
                recipients=[recipient],
                parts={"from": "Shop <orders@shop.example>", "subject": "Your receipt", "text": "Thank you for your order."},
            )
            try:
                response = submit(stub, request)
            except grpc.RpcError as error:
                print(order, "failed:", describe(error), flush=True)
                continue
            if reason := response.recipients[0].error.reason:
                print(order, "refused:", reason, flush=True)
            else:
                print(order, "replayed" if response.replayed else "accepted", response.message_id, flush=True)


if __name__ == "__main__":
    main()
