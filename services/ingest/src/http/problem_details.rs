//! Errors as problem details (RFC 9457).

use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tonic::Status;
use tonic_types::StatusExt as _;

use super::OPENAPI_PATH;

pub(super) const CONTENT_TYPE: &str = "application/problem+json";
/// JSON has the fields of `SubmitRequest.parts` at the top level, so their names lose this prefix.
const PARTS: &str = "parts.";

/// Why a request failed.
pub(super) struct ProblemDetails {
    status: StatusCode,
    reason: String,
    detail: String,
    /// The invalid fields.
    errors: Vec<Value>,
    header: Option<Box<(HeaderName, HeaderValue)>>,
}

impl ProblemDetails {
    fn new(status: StatusCode, reason: &str, detail: String) -> Self {
        Self { status, reason: reason.to_owned(), detail, errors: Vec::new(), header: None }
    }

    fn with_header(self, name: HeaderName, value: &str) -> Self {
        let header = value.parse().ok().map(|value| Box::new((name, value)));
        Self { header, ..self }
    }

    pub(super) fn no_route() -> Self {
        let detail = format!(
            "there is no such route; send mail with POST /v1/messages, or see GET {OPENAPI_PATH} for all routes"
        );
        Self::new(StatusCode::NOT_FOUND, "ROUTE_NOT_FOUND", detail)
    }

    pub(super) fn wrong_method(allowed: String) -> Self {
        let detail = format!("this path does not support the method; use {allowed}");
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "METHOD_NOT_ALLOWED", detail)
            .with_header(header::ALLOW, &allowed)
    }

    pub(super) fn compressed() -> Self {
        let detail = "Content-Encoding: only gRPC calls can be compressed; send the JSON as it is";
        Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "COMPRESSION_UNKNOWN", detail.into())
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "type": "about:blank",
            "title": self.status.canonical_reason(),
            "status": self.status.as_u16(),
            "reason": self.reason,
            "detail": self.detail,
            "errors": self.errors,
        })
    }

    /// The schema of [`json`](Self::json).
    pub(super) fn schema() -> Value {
        let text = |description: &str| json!({ "type": "string", "description": description });
        json!({
            "type": "object",
            "description": "Why a request failed (RFC 9457).",
            "required": ["type", "title", "status", "reason", "detail", "errors"],
            "properties": {
                "type": text("Always about:blank. Use `reason` to tell errors apart."),
                "title": text("The name of the HTTP status."),
                "status": { "type": "integer", "description": "The HTTP status." },
                "reason": text("A stable name for the error, such as QUOTA_EXCEEDED."),
                "detail": text("What is wrong, and what to do."),
                "errors": {
                    "type": "array",
                    "description": "The invalid fields.",
                    "items": {
                        "type": "object",
                        "title": "FieldError",
                        "required": ["field", "detail"],
                        "properties": {
                            "field": text("The path of the field, such as to[1]."),
                            "detail": text("What is wrong with it, and what is allowed."),
                        },
                    },
                },
            },
        })
    }
}

impl From<Status> for ProblemDetails {
    fn from(status: Status) -> Self {
        let details = status.get_error_details();
        let reason = details.error_info().map_or("INTERNAL", |info| &info.reason);
        let code = api::http_status(status.code(), reason);
        let mut problem = Self::new(code, reason, status.message().to_owned());
        for fault in details.bad_request().iter().flat_map(|it| &it.field_violations) {
            let field = fault.field.strip_prefix(PARTS).unwrap_or(&fault.field);
            problem.detail = problem.detail.replacen(&fault.field, field, 1);
            problem.errors.push(json!({ "field": field, "detail": fault.description }));
        }
        match details.retry_info().and_then(|info| info.retry_delay) {
            Some(delay) => {
                let seconds = delay.as_millis().div_ceil(1000).max(1);
                problem.with_header(header::RETRY_AFTER, &seconds.to_string())
            }
            None if code == StatusCode::UNAUTHORIZED => {
                problem.with_header(header::WWW_AUTHENTICATE, "Bearer")
            }
            None => problem,
        }
    }
}

impl IntoResponse for ProblemDetails {
    fn into_response(self) -> Response {
        let body = format!("{}\n", self.json());
        let mut response =
            (self.status, [(header::CONTENT_TYPE, CONTENT_TYPE)], body).into_response();
        response.headers_mut().extend(self.header.map(|header| *header));
        response
    }
}
