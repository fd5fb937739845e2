import type { Event, FieldError, SubmitRequest, SubmitResponse, SubmitResult, WatchEventsParams, WatchResponse } from "./calls.js";
import { Calls } from "./calls.js";

export type * from "./calls.js";

export interface Options {
  /** Default: POSTRIDER_SERVER, or http://127.0.0.1:50051. */
  server?: string;
  /** Default: POSTRIDER_API_KEY. */
  apiKey?: string;
  /** The time limit of one request. Default: a minute. */
  timeoutMs?: number;
  /** Default: 8. */
  maxRetries?: number;
}

/** A client of one Postrider installation. */
export declare class Client extends Calls {
  constructor(options?: Options);
  /**
   * Sends a message once, however often the request has to be repeated.
   * Throws RecipientsRefusedError if no recipient was accepted. Otherwise check the `error` of each recipient.
   */
  send(message: SubmitRequest): Promise<SubmitResponse>;
  /** Sends up to 500 messages. Each result has either `accepted` or `refused`. */
  sendBatch(messages: SubmitRequest[]): Promise<SubmitResult[]>;
  /** Yields events until `signal` aborts, and reconnects without missing any. `event` is null if only the cursor moves. */
  watchEvents(fields?: WatchEventsParams, options?: { signal?: AbortSignal }): AsyncGenerator<WatchResponse>;
}

/** The base of all errors. */
export declare class PostriderError extends Error {
  /** From `send`: sending the same message with this key again cannot duplicate it. */
  idempotencyKey?: string;
  /** From `sendBatch`: the same for each message, in their order. */
  idempotencyKeys?: string[];
}

/** The server refused the request. */
export declare class ApiError extends PostriderError {
  /** The HTTP status. */
  status: number;
  /** A stable name, such as "QUOTA_EXCEEDED". Empty if a proxy answered. */
  reason: string;
  /** The invalid fields. */
  errors: FieldError[];
  /** Seconds until a retry can succeed, or 0. */
  retryAfter: number;
}

/** No answer came. The request may have been carried out. */
export declare class TransportError extends PostriderError {}

/** Every recipient of a message was refused. */
export declare class RecipientsRefusedError extends PostriderError {
  /** It has the error of each recipient. */
  response: SubmitResponse;
}

/** A webhook request is not from Postrider, or is too old. */
export declare class WebhookError extends PostriderError {}

export interface WebhookEvent {
  type: string;
  timestamp: string;
  data: Event;
}

/** Returns the events of a webhook request, or throws WebhookError. `body` must be exactly what arrived. */
export declare function verifyWebhook(
  body: string | Uint8Array,
  headers: Headers | Record<string, string | string[] | undefined>,
  secret: string,
): WebhookEvent[];
