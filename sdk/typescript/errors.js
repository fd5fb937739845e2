// index.d.ts describes these errors.

export class PostriderError extends Error {
  name = this.constructor.name;
}

export class ApiError extends PostriderError {
  /** `body` has problem details, unless a proxy answered. */
  constructor(body, status, retryAfter) {
    let problem;
    try {
      problem = JSON.parse(body);
    } catch {}
    super(problem?.detail ?? `HTTP status ${status}`);
    this.status = problem?.reason ? problem.status : status;
    this.reason = problem?.reason ?? "";
    this.errors = problem?.errors ?? [];
    this.retryAfter = Number(retryAfter) || 0;
  }
}

export class TransportError extends PostriderError {}

export class RecipientsRefusedError extends PostriderError {
  constructor(response) {
    super(response.recipients.map((one) => `${one.recipient}: ${one.error.detail}`).join("; "));
    this.response = response;
  }
}

export class WebhookError extends PostriderError {}
