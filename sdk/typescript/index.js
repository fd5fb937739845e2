// The calls that are more than one request, and the check of webhooks. index.d.ts describes them.
import { createHmac, randomUUID, timingSafeEqual } from "node:crypto";

import { Calls } from "./calls.js";
import { ApiError, RecipientsRefusedError, TransportError, WebhookError } from "./errors.js";
import { bytesOf } from "./transport.js";

export * from "./errors.js";

// gRPC's DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, INTERNAL and UNAVAILABLE.
const TEMPORARY_CODES = [4, 8, 13, 14];
// How many seconds the time of a webhook request may differ from this machine's.
const TOLERANCE = 300;

export class Client extends Calls {
  async send(message, options) {
    refuseKeyIn(options);
    const keyed = prepared(message);
    try {
      const response = await this.#submit("/v1/messages", keyed, recipientErrors);
      if (response.recipients.every((one) => one.error)) throw new RecipientsRefusedError(response);
      return response;
    } catch (error) {
      error.idempotencyKey = keyed.idempotency_key;
      throw error;
    }
  }

  async sendBatch(messages, options) {
    refuseKeyIn(options);
    const errorsOf = ({ results }) => results.flatMap((one) => one.refused ?? recipientErrors(one.accepted));
    const keyed = messages.map(prepared);
    try {
      return (await this.#submit("/v1/messages/batch", { messages: keyed }, errorsOf)).results;
    } catch (error) {
      error.idempotencyKeys = keyed.map((message) => message.idempotency_key);
      throw error;
    }
  }

  async *watchEvents(fields = {}, { signal } = {}) {
    for (let retries = 0; ; retries++) {
      try {
        const response = await this._open("GET", "/v1/events", fields, signal);
        retries = 0;
        if (!fields.after_cursor && !fields.since) fields = { ...fields, since: new Date(response.headers.get("date")) };
        try {
          for await (const answer of serverSent(response.body)) {
            fields = { ...fields, since: undefined, after_cursor: answer.cursor };
            yield answer;
          }
        } catch (cause) {
          this._lost(cause);
        }
        if (fields.until_now) return;
        throw new TransportError("the stream of events ended");
      } catch (error) {
        if (signal?.aborted) return;
        if (!(await this._waitAfter(error, retries))) throw error;
      }
    }
  }

  /** Repeats a request until its answer has no temporary error. If retries run out, returns the last answer. */
  async #submit(path, request, errorsOf) {
    let answer;
    for (let retries = 0; ; retries++) {
      try {
        answer = await this._once("POST", path, request);
        const temporary = errorsOf(answer).filter((one) => TEMPORARY_CODES.includes(one.code) && one.reason !== "MESSAGE_OVER_QUOTA");
        const waits = temporary.map((one) => parseFloat(one.retry_after ?? "0s"));
        if (waits.length === 0 || !(await this._wait(retries, Math.min(...waits)))) return answer;
      } catch (error) {
        if (await this._waitAfter(error, retries)) continue;
        if (answer) return answer;
        throw error;
      }
    }
  }
}

/** The message with its bytes in base64, and with a key. The server reads `idempotencyKey` too, so a random key must not replace it. */
function prepared({ idempotencyKey, raw, attachments, ...message }) {
  const encoded = (file) => ({ ...file, content: base64("content", file?.content) });
  return {
    ...message,
    raw: base64("raw", raw),
    attachments: Array.isArray(attachments) ? attachments.map(encoded) : attachments,
    idempotency_key: message.idempotency_key || idempotencyKey || randomUUID(),
  };
}

function base64(name, value) {
  if (typeof value === "string") throw new TypeError(`${name}: must be bytes; use Buffer.from(text) for text, or Buffer.from(text, "base64") for base64`);
  return bytesOf(value)?.toString("base64") ?? value;
}

/** Other services' SDKs take the key in a second argument. Ignoring it would send duplicates. */
function refuseKeyIn(options) {
  if (options?.idempotencyKey || options?.idempotency_key) throw new TypeError("idempotency_key: is a field of each message; move it there");
}

function recipientErrors(response) {
  return response.recipients.flatMap((one) => one.error ?? []);
}

async function* serverSent(body) {
  let rest = "";
  for await (const text of body.pipeThrough(new TextDecoderStream())) {
    const events = (rest + text).split("\n\n");
    rest = events.pop();
    for (const event of events) {
      const data = event.split("\n").find((line) => line.startsWith("data: "))?.slice(6);
      if (event.startsWith("event: error")) throw new ApiError(data, 500);
      if (data) yield JSON.parse(data);
    }
  }
}

export function verifyWebhook(body, headers, secret) {
  if (typeof body !== "string" && !ArrayBuffer.isView(body)) throw new TypeError("body: pass it unparsed, as a Buffer or a string; in Express, use express.raw() before express.json()");
  const key = Buffer.from((secret ?? "").trim().replace(/^whsec_/, ""), "base64");
  if (key.length === 0) throw new TypeError("secret: is empty; pass the webhook's secret, which begins with whsec_");
  const known = typeof headers.get === "function" ? headers : new Headers(Object.entries(headers).filter(([name]) => /^webhook-/i.test(name)));
  const [id, timestamp, signatures] = ["id", "timestamp", "signature"].map((name) => known.get(`webhook-${name}`) ?? "");
  const expected = Buffer.from("v1," + createHmac("sha256", key).update(`${id}.${timestamp}.`).update(body).digest("base64"));
  const given = signatures.split(" ").map((one) => Buffer.from(one));
  if (!given.some((one) => one.length === expected.length && timingSafeEqual(one, expected))) {
    throw new WebhookError("the signature is missing or wrong; check the secret, and pass the body unparsed");
  }
  if (!(Math.abs(Date.now() / 1000 - Number(timestamp)) <= TOLERANCE)) {
    throw new WebhookError("the request's time differs from this machine's by more than 5 minutes");
  }
  const text = Buffer.from(body).toString();
  return text.split("\n").filter(Boolean).flatMap((line) => JSON.parse(line));
}
