//! The wire format: bindings generated from `proto/`, and the only conversions between them and the model.
//!
//! Decides nothing and does no I/O. Invariant: [`decode_job`] and [`decode_event`] decode through the constructors of
//! the model, so their results are valid whoever wrote the bytes.

#![allow(
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "only the crate can say so for the generated code"
)]

mod blocklist;
mod convert;
mod directory;
mod erasure;
mod event;
mod failure;
mod job;
pub mod json;
mod limits;
mod logged;
mod mail_rule;
mod problem;
mod sending_domain;
mod sources;
mod suppression;
mod tenant;
mod tls;
mod tracking;
mod webhook;

pub use blocklist::{BLOCKLIST_REQUEST, BLOCKLIST_RESULTS};
pub use convert::{
    bounce_class_to_wire, class_from_wire, class_to_wire, http_status, named_class,
    obeyed_from_wire, obeyed_to_wire, reply_from_wire, reply_to_wire, timestamp_from_wire,
    timestamp_to_wire,
};
pub use directory::{encode_record, read_record};
pub use erasure::{hide_erased, is_erased, is_of_removed_tenant};
pub use event::{
    decode_batch, decode_event, encode_accepted, encode_batch, encode_event, ends_job,
    event_from_wire, event_to_wire, is_first_of_job, is_left_out, kind_from_wire, kind_to_wire,
};
pub use failure::{decode_failure, encode_failure};
pub use job::{DecodeError, decode_job, encode_job};
pub use limits::{encode_limits, limits_from_wire, limits_to_wire};
pub use logged::{logged_event, take_details};
pub use mail_rule::{
    decode_retry, encode_mail_rule, encode_retry, read_mail_rule, selection_to_wire,
};
pub use problem::{problem_from_wire, problem_to_wire};
pub use sending_domain::{
    algorithm_from_wire, algorithm_to_wire, encode_domain, encode_domain_event, state_to_wire,
};
pub use sources::{
    FieldError, encode_source_plan, outage_to_wire, pool_from_wire, pool_to_wire, rule_from_wire,
    rule_to_wire, source_from_wire, source_to_wire,
};
pub use suppression::{
    decode_shard, encode_shard, reason_from_wire, reason_to_wire, recipient_event, scope_from_wire,
    soft_bounces_to_wire, suppression_to_wire,
};
pub use tenant::update::{FieldChange, TenantUpdate};
pub use tenant::{
    encode_api_key, encode_removal, key_scope_from_wire, key_scope_to_wire, quotas_to_wire,
    tenant_record, tenant_settings,
};
pub use tls::check_tls_exemption;
pub use tracking::tracking_to_wire;
pub use webhook::{
    StoredWebhook, inbox_id, webhook_digest, webhook_key, webhook_prefix, webhook_secret,
};

/// The generated bindings of package `postrider.v1`.
#[allow(missing_docs, clippy::all, reason = "generated; the .proto files are the documentation")]
pub mod v1 {
    tonic::include_proto!("postrider.v1");
}

/// The generated bindings of package `postrider.internal.v1`: what the services store and exchange.
#[allow(missing_docs, clippy::all, reason = "generated; the .proto files are the documentation")]
pub mod internal {
    pub use self::v1::*;

    mod v1 {
        tonic::include_proto!("postrider.internal.v1");
    }
}

include!(concat!(env!("OUT_DIR"), "/clients.rs"));

/// The longest name of a tag, in bytes.
pub const TAG_NAME_LIMIT: usize = 255;
/// The beginning of the name of a tag that holds a header field. Some formats of webhooks show it as that field again.
pub const FIELD_TAG_PREFIX: &str = "h:";
/// An idempotency key with this prefix identifies its message by itself: a retry is not compared with the first request.
pub const UNCOMPARED_KEY_PREFIX: &str = "postrider:uncompared/";
/// The tag that holds a message's header field X-Metadata.
pub const METADATA_TAG: &str = "h:X-Metadata";

/// The compiled `.proto` files of the public API, for gRPC reflection and [`json`].
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/postrider.bin"));
