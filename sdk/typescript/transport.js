// Requests, retries and paging.
import { setTimeout as sleep } from "node:timers/promises";
import { isAnyArrayBuffer } from "node:util/types";

import { ApiError, PostriderError, TransportError } from "./errors.js";

const TEMPORARY_STATUSES = [408, 429, 500, 502, 503, 504];
// Node's codes for a certificate that does not verify.
const CERTIFICATE_ERROR = /CERT|UNABLE_TO_VERIFY/;
// If the server asks to wait more seconds than this, the caller gets the error.
const MAX_WAIT = 60;

export class Transport {
  #server;
  #apiKey;
  #timeoutMs;
  #maxRetries;

  constructor({ server, apiKey, timeoutMs = 60_000, maxRetries = 8 } = {}) {
    this.#server = (server || process.env.POSTRIDER_SERVER || "http://127.0.0.1:50051").replace(/\/$/, "");
    this.#apiKey = (apiKey || process.env.POSTRIDER_API_KEY || "").trim();
    this.#timeoutMs = timeoutMs;
    this.#maxRetries = maxRetries;
    if (!/^https?:\/\//.test(this.#server)) throw new TypeError("server: write a URL that begins with https:// or http://");
    if (!this.#apiKey) throw new TypeError("apiKey: is missing; pass it, or set POSTRIDER_API_KEY");
  }

  async _call(method, path, fields = {}) {
    for (let retries = 0; ; retries++) {
      try {
        return await this._once(method, path, fields);
      } catch (error) {
        // Other calls are repeated only if the server certainly did nothing.
        const isSafe = method === "GET" || method === "PUT" || method === "PATCH" || error.status === 429;
        if (!(isSafe && (await this._waitAfter(error, retries)))) throw error;
      }
    }
  }

  async *_pages(path, fields, items) {
    for (;;) {
      const page = await this._call("GET", path, fields);
      yield* page[items];
      if (!page.next_page_token) return;
      fields = { ...fields, page_token: page.next_page_token };
    }
  }

  /** Waits for the next retry. Returns false if there is none. */
  async _waitAfter(error, retries) {
    const isLost = error instanceof TransportError && !CERTIFICATE_ERROR.test(error.cause?.cause?.code);
    const isTemporary = isLost || TEMPORARY_STATUSES.includes(error.status);
    return isTemporary && this._wait(retries, error.retryAfter ?? 0);
  }

  async _wait(retries, asked) {
    if (retries >= this.#maxRetries || asked > MAX_WAIT) return false;
    await sleep(1000 * Math.max(asked, Math.min(0.25 * 2 ** retries, 8)) * (1 + Math.random() / 2));
    return true;
  }

  async _once(method, path, fields) {
    const response = await this._open(method, path, fields, AbortSignal.timeout(this.#timeoutMs));
    return response.json().catch((cause) => this._lost(cause));
  }

  async _open(method, path, fields, signal) {
    const url = new URL(this.#server + path);
    let body = JSON.stringify(fields, toJson);
    if (method === "GET" || method === "DELETE") {
      for (const [name, value] of Object.entries(JSON.parse(body))) {
        for (const item of [value ?? []].flat()) url.searchParams.append(name, item);
      }
      body = undefined;
    }
    const headers = { authorization: `Bearer ${this.#apiKey}`, "content-type": "application/json" };
    const response = await fetch(url, { method, headers, body, signal, redirect: "manual" }).catch((cause) => this._lost(cause));
    if (response.status === 200) return response;
    throw new ApiError(await response.text().catch(() => ""), response.status, response.headers.get("retry-after"));
  }

  _lost(cause) {
    if (cause instanceof PostriderError) throw cause;
    throw new TransportError(`no answer from ${this.#server}: ${cause.cause?.message || cause.message}`, { cause });
  }
}

/** It reads `this[name]`, because `value` is already a list of numbers for a Buffer, and null for an invalid Date. */
function toJson(name, value) {
  if (this[name] instanceof Date && value === null) throw new TypeError(`${name}: is an invalid Date`);
  // A string that was cut inside an emoji is not Unicode, and the server would refuse the whole request.
  if (typeof value === "string") return value.toWellFormed();
  if (bytesOf(this[name])) throw new TypeError(`${name}: must be a string; decode the bytes`);
  return value;
}

/** A Buffer for any kind of bytes, and undefined for other values. */
export function bytesOf(value) {
  if (ArrayBuffer.isView(value)) return Buffer.from(value.buffer, value.byteOffset, value.byteLength);
  return isAnyArrayBuffer(value) ? Buffer.from(value) : undefined;
}
