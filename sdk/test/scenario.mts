// The scenario of run.py in TypeScript.
import assert from "node:assert/strict";

import { ApiError, Client, RecipientsRefusedError, type SubmitRequest, TransportError, verifyWebhook, WebhookError } from "postrider";
import { Webhook } from "standardwebhooks";

const client = new Client();
const GONE = "gone@gmail.example";
const message = (name: string | number): SubmitRequest => ({ from: "you@shop.example", to: `typescript-${name}@gmail.example`, text: "Hi" });

const sent = await Promise.all(Array.from({ length: 100 }, (_, number) => client.send(message(number))));
assert(sent.every((one) => one.replayed));
assert.equal((await client.getMessagePage(sent[0].message_id)).jobs[0].recipient, "typescript-0@gmail.example");

const attachments = [{ filename: "a.bin", content: Buffer.from([0, 255]) }];
const partial = await client.send({ ...message("partial"), bcc: GONE, subject: "😊".slice(0, 1), attachments, send_at: new Date() });
assert.deepEqual(partial.recipients.map((one) => one.error?.reason), [undefined, "SUPPRESSED"]);
const personalizations = [{ to: "typescript-personal@gmail.example", values: { "{{name}}": "Ann" } }, { to: "typescript-nameless@gmail.example" }];
const personal = await client.send({ from: "you@shop.example", text: "Hi {{name}}", personalizations });
assert.deepEqual(personal.recipients.map((one) => one.error?.reason), [undefined, "INVALID_FIELD"]);
await assert.rejects(client.send({ ...message("gone"), to: GONE }), RecipientsRefusedError);
// @ts-expect-error: the compiler refuses it too.
const misspelt = client.send({ ...message("misspelt"), class: "blk" });
await assert.rejects(misspelt, (error) => error instanceof ApiError && error.status === 400 && error.errors[0].field === "class");
const camelCase = { ...message("gone"), to: GONE, idempotencyKey: "typescript" };
await assert.rejects(client.send(camelCase), { idempotencyKey: "typescript" });
// @ts-expect-error: there is no second argument.
await assert.rejects(client.send(message("options"), { idempotencyKey: "typescript" }), TypeError);
await assert.rejects(client.send({ ...message("date"), send_at: new Date("tomorrow") }), TypeError);
const bytes = Buffer.from("a");
const mixedUp: object[] = [{ html: bytes }, { cc: [bytes] }, { tags: { content: bytes.buffer } }, { raw: "QUJD" }, { attachments: [{ content: "ABCD1234" }] }];
for (const wrong of mixedUp) await assert.rejects(client.send({ ...message("mixed-up"), ...wrong }), /TypeError: .* must be (a string|bytes)/);
const lost = new Client({ server: "http://127.0.0.1:1", maxRetries: 0 }).sendBatch([{}, { idempotency_key: "own" }]);
await assert.rejects(lost, (error) => error instanceof TransportError && /^[\w-]{36},own$/.test(`${error.idempotencyKeys}`));
const results = await client.sendBatch([message("batch0"), message("batch1"), {}]);
assert.deepEqual(results.map(Object.keys), [["accepted"], ["accepted"], ["refused"]]);

const found = [];
for await (const entry of client.searchLog({ tags: ["company=Smith, Inc."], page_size: 2 })) found.push(entry.recipient);
assert.deepEqual(found.sort(), [0, 1, 2].map((number) => `found${number}@gmail.example`));

const keys = [];
for await (const key of client.listKeys({ page_size: 1 })) keys.push(key.name);
assert.deepEqual(keys.slice(-3), ["page-a", "page-b", "page-c"]);
assert.deepEqual(await client.removeSuppression("a/b?c@gmail.example"), { removed: 0 });

for (const until_now of [false, true]) {
  const waiting = new Set(sent.map((one) => one.message_id));
  for await (const { event } of client.watchEvents({ kinds: ["delivered", "bounced"], since: new Date(0), until_now })) {
    if (event) waiting.delete(event.message_id);
    if (waiting.size === 0 && !until_now) break;
  }
  assert.equal(waiting.size, 0);
}

const requests = JSON.parse(process.env.WEBHOOKS!);
// One more, signed by the standard's library for Node.
const [first] = requests;
const signature = new Webhook(first.secret).sign("id", new Date(1000 * first.headers["Webhook-Timestamp"]), first.body);
requests.push({ ...first, headers: new Headers({ ...first.headers, "Webhook-Signature": signature }) });
for (const { body, headers, secret, events } of requests) {
  const recipients = () => verifyWebhook(Buffer.from(body), headers, secret).map((event) => event.data.recipient);
  if (events === 0) assert.throws(recipients, WebhookError);
  else assert.deepEqual(recipients(), Array(events).fill("änn@x.example"));
}
