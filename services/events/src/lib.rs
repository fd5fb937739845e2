//! Reads the event stream, and sends webhooks.
