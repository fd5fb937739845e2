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
assert client.get_message(sent[0]["message_id"])["jobs"][0]["recipient"] == "python-0@gmail.example"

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
results = client.send_batch([message("batch0"), message("batch1"), {}])
assert [list(result) for result in results] == [["accepted"], ["accepted"], ["refused"]]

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
