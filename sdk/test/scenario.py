"""The scenario of run.py in Python."""

import json
import os
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone
from unittest import TestCase

import postrider

client, check = postrider.Client(), TestCase()
GONE = "gone@gmail.example"


def message(name):
    return {"from_": "you@shop.example", "to": f"python-{name}@gmail.example", "text": "Hi", "campaign": "python"}


with ThreadPoolExecutor(20) as pool:
    sent = list(pool.map(lambda number: client.send(**message(number)), range(100)))
assert all(one["replayed"] for one in sent)
assert [job["recipient"] for job in client.get_message(sent[0]["message_id"])] == ["python-0@gmail.example"]

file = {"filename": "a.bin", "content": bytes(range(256))}
partial = client.send(**message("partial"), bcc=GONE, attachments=[file], send_at=datetime.now(timezone.utc))
assert [one["error"] and one["error"]["reason"] for one in partial["recipients"]] == [None, "SUPPRESSED"]
with check.assertRaisesRegex(postrider.RecipientsRefusedError, GONE):
    client.send(**message("gone") | {"to": GONE})
with check.assertRaises(postrider.ApiError) as misspelt:
    client.send(**message("misspelt"), class_="blk")
assert (misspelt.exception.status, misspelt.exception.errors[0]["field"]) == (400, "class")
with check.assertRaisesRegex(postrider.ApiError, "unknown or revoked API key"):
    postrider.Client(os.environ["DIRECT"], "x" * 40).send(**message("large") | {"text": "x" * 20_000_000})
for name, wrong in [("html", b"<p>"), ("cc", [b"a@b.example"]), ("tags", {"content": bytearray(1)}), ("raw", "QUJD"),
                    ("attachments", [file | {"content": "ABCD1234"}])]:
    with check.assertRaisesRegex(TypeError, "must be (a str|bytes)"):
        client.send(**message("mixed-up"), **{name: wrong})
readers = [{"to": "python-personal@gmail.example", "values": {"{{name}}": "Ann"}}, {"to": "python-nameless@gmail.example"}]
personal = client.send(from_="you@shop.example", text="Hi {{name}}", personalizations=readers)
assert [one["error"] and one["error"]["reason"] for one in personal["recipients"]] == [None, "INVALID_FIELD"]
results = client.send_batch([message("batch0"), message("batch1"), {"to": [float("nan")]}])
assert [list(result) for result in results] == [["accepted"], ["accepted"], ["refused"]]

with check.assertRaisesRegex(postrider.TransportError, "through the proxy") as lost:
    postrider.Client("https://postrider.invalid", max_retries=0).send_batch([{}, {"idempotency_key": "own"}])
assert lost.exception.idempotency_keys[0] and lost.exception.idempotency_keys[1] == "own"
assert postrider.Client("http://postrider.invalid", max_retries=0).get_identity() == client.get_identity()

found = client.search_log(tags=["company=Smith, Inc."], page_size=2)
assert sorted(entry["recipient"] for entry in found) == [f"found{number}@gmail.example" for number in range(3)]
assert client.search_log_page()["coverage"]

assert [key["name"] for key in client.list_keys(page_size=1)][-3:] == ["page-a", "page-b", "page-c"]
assert client.remove_suppression("a/b?c@gmail.example") == {"removed": 0}

waiting = {one["message_id"] for one in sent}
for update in client.watch_events(kinds=["delivered", "bounced"], since="1970-01-01T00:00:00Z"):
    waiting.discard(update["event"] and update["event"]["message_id"])
    if not waiting:
        break
existing = client.watch_events(kinds=["delivered"], since="1970-01-01T00:00:00Z", until_now=True)
assert {update["event"]["message_id"] for update in existing if update["event"]} >= {one["message_id"] for one in sent}

for request in json.loads(os.environ["WEBHOOKS"]):
    try:
        events = postrider.verify_webhook(request["body"].encode(), request["headers"], request["secret"])
    except postrider.WebhookError:
        events = []
    assert [event["data"]["recipient"] for event in events] == ["änn@x.example"] * request["events"], request
