//! The route of each call. The router, the OpenAPI document and the SDKs all follow this table.

use std::sync::LazyLock;

use axum::http::Method;
use percent_encoding::percent_decode_str;
use prost_reflect::MethodDescriptor;

use super::problem::Problem;

/// The method and path, the call, and its name in OpenAPI and the SDKs.
///
/// `{x}` is the request's field `x`. GET and DELETE take the other fields from the query, and the other methods from
/// the body. The first route that matches is used.
#[rustfmt::skip]
const ROUTES: &[(&str, &str, &str)] = &[
    ("POST /v1/messages",                    "Submission/Submit",          "send"),
    ("POST /v1/messages/batch",              "Submission/SubmitBatch",     "send_batch"),
    ("POST /v1/messages/stream",             "Submission/SubmitStream",    "send_stream"),
    ("POST /v1/messages/cancel",             "Operations/CancelSelected",  "cancel_messages"),
    ("POST /v1/messages/retry",              "Operations/Retry",           "retry_messages"),
    ("GET /v1/messages/{id}",                "Messages/Get",               "get_message"),
    ("POST /v1/messages/{id}/cancel",        "Messages/Cancel",            "cancel_message"),
    ("GET /v1/messages/{id}/content",        "Contents/GetContent",        "get_message_content"),
    ("GET /v1/messages/{id}/explain",        "Operations/Explain",         "explain_message"),
    ("GET /v1/events",                       "Messages/Watch",             "watch_events"),

    ("GET /v1/log",                          "Log/Search",                 "search_log"),
    ("GET /v1/statistics",                   "Log/Statistics",             "get_statistics"),
    ("GET /v1/usage",                        "Log/GetUsage",               "get_usage"),

    ("GET /v1/queue",                        "Operations/Top",             "get_queue"),
    ("GET /v1/suspensions",                  "Operations/ListSuspensions", "list_suspensions"),
    ("POST /v1/suspensions",                 "Operations/Suspend",         "suspend"),
    ("POST /v1/suspensions/resume",          "Operations/Resume",          "resume"),

    ("GET /v1/reputation",                   "Reputation/GetReputation",   "get_reputation"),
    ("GET /v1/guard-policies",               "Reputation/ListGuardPolicies", "list_guard_policies"),
    ("POST /v1/guard-policies",              "Reputation/SetGuardPolicy",  "set_guard_policy"),
    ("DELETE /v1/guard-policies",            "Reputation/RemoveGuardPolicy", "remove_guard_policy"),

    ("GET /v1/limits",                       "Limits/ListLimits",          "list_limits"),
    ("POST /v1/limits",                      "Limits/SetLimits",           "set_limits"),
    ("DELETE /v1/limits/{provider}",         "Limits/RemoveLimits",        "remove_limits"),

    ("GET /v1/tls-exemptions",               "Tls/ListTlsExemptions",      "list_tls_exemptions"),
    ("PUT /v1/tls-exemptions/{domain}",      "Tls/SetTlsExemption",        "set_tls_exemption"),
    ("DELETE /v1/tls-exemptions/{domain}",   "Tls/RemoveTlsExemption",     "remove_tls_exemption"),

    ("GET /v1/sources",                      "Sources/ListSources",        "list_sources"),
    ("POST /v1/sources",                     "Sources/SetSource",          "set_source"),
    ("DELETE /v1/sources/{name}",            "Sources/RemoveSource",       "remove_source"),
    ("POST /v1/sources/{name}/check",        "Sources/CheckSource",        "check_source"),
    ("GET /v1/warm-ups",                     "WarmUps/ListWarmUps",        "list_warm_ups"),
    ("PUT /v1/warm-ups/{source}",            "WarmUps/SetWarmUp",          "set_warm_up"),
    ("DELETE /v1/warm-ups/{source}",         "WarmUps/StopWarmUp",         "stop_warm_up"),
    ("GET /v1/pools",                        "Sources/ListPools",          "list_pools"),
    ("POST /v1/pools",                       "Sources/SetPool",            "set_pool"),
    ("DELETE /v1/pools/{name}",              "Sources/RemovePool",         "remove_pool"),
    ("PUT /v1/pool-rules",                   "Sources/SetPoolRules",       "set_pool_rules"),
    ("GET /v1/blocklists",                   "Blocklists/GetBlocklistStatus", "get_blocklist_status"),
    ("POST /v1/blocklists/check",            "Blocklists/CheckBlocklists", "check_blocklists"),

    ("GET /v1/suppressions",                 "Suppressions/List",          "list_suppressions"),
    ("POST /v1/suppressions",                "Suppressions/Add",           "add_suppression"),
    ("POST /v1/suppressions/import",         "Suppressions/Import",        "import_suppressions"),
    ("GET /v1/suppressions/{recipient}",     "Suppressions/Why",           "get_suppression"),
    ("DELETE /v1/suppressions/{recipient}",  "Suppressions/Remove",        "remove_suppression"),

    ("GET /v1/domains",                      "Admin/ListDomains",          "list_domains"),
    ("POST /v1/domains",                     "Admin/AddDomain",            "add_domain"),
    ("GET /v1/domains/{name}",               "Admin/GetDomain",            "get_domain"),
    ("DELETE /v1/domains/{name}",            "Admin/RemoveDomain",         "remove_domain"),
    ("POST /v1/domains/{name}/verify",       "Admin/VerifyDomain",         "verify_domain"),
    ("POST /v1/domains/{name}/rotate-dkim",  "Admin/RotateDkim",           "rotate_dkim"),
    ("PUT /v1/domains/{name}/return-path",   "Admin/SetReturnPath",        "set_return_path"),
    ("GET /v1/domains/{name}/reports",       "DmarcReports/GetDmarcSummary", "get_dmarc_summary"),

    ("GET /v1/tenants",                      "Admin/ListTenants",          "list_tenants"),
    ("POST /v1/tenants",                     "Admin/AddTenant",            "add_tenant"),
    ("DELETE /v1/tenants/{name}",            "Admin/RemoveTenant",         "remove_tenant"),
    ("PATCH /v1/tenants/{name}",             "Admin/UpdateTenant",         "update_tenant"),

    ("PUT /v1/domains/{name}/tracking-host", "Tracking/SetTrackingHost",   "set_tracking_host"),
    ("GET /v1/tracking/opt-outs/{address}",  "Tracking/GetOptOut",         "get_opt_out"),
    ("PUT /v1/tracking/opt-outs/{address}",  "Tracking/SetOptOut",         "set_opt_out"),

    ("GET /v1/webhooks",                     "Webhooks/List",              "list_webhooks"),
    ("POST /v1/webhooks",                    "Webhooks/Add",               "add_webhook"),
    ("PUT /v1/webhooks/{name}",              "Webhooks/Change",            "change_webhook"),
    ("DELETE /v1/webhooks/{name}",           "Webhooks/Remove",            "remove_webhook"),
    ("POST /v1/webhooks/{name}/rotate",      "Webhooks/RotateSecret",      "rotate_webhook_secret"),
    ("PUT /v1/webhooks/{name}/enabled",      "Webhooks/SetEnabled",        "set_webhook_enabled"),
    ("POST /v1/webhooks/{name}/test",        "Webhooks/Test",              "test_webhook"),
    ("POST /v1/webhooks/{name}/replay",      "Webhooks/Replay",            "replay_webhook"),
    ("GET /v1/webhooks/{name}/attempts",     "Webhooks/ListAttempts",      "list_webhook_attempts"),

    ("GET /v1/keys",                         "Admin/ListKeys",             "list_keys"),
    ("POST /v1/keys",                        "Admin/CreateKey",            "create_key"),
    ("PUT /v1/keys/{name}",                  "Admin/ChangeKey",            "change_key"),
    ("DELETE /v1/keys/{name}",               "Admin/RevokeKey",            "revoke_key"),
    ("GET /v1/identity",                     "Identity/WhoAmI",            "get_identity"),
    ("POST /v1/identity/log-in",             "Identity/LogIn",             "log_in"),
    ("POST /v1/identity/log-out",            "Identity/LogOut",            "log_out"),
    ("GET /v1/audit",                        "Audit/ListEntries",          "list_audit_entries"),
    ("POST /v1/erasures",                    "Erasure/Erase",              "erase"),
];

/// The routes with their calls. A test ensures that none is left out.
pub(super) static ENDPOINTS: LazyLock<Vec<Endpoint>> =
    LazyLock::new(|| ROUTES.iter().filter_map(Endpoint::new).collect());

/// A route and its call.
pub(super) struct Endpoint {
    pub(super) method: Method,
    pub(super) path: &'static str,
    pub(super) name: &'static str,
    pub(super) call: MethodDescriptor,
    pub(super) grpc_path: String,
    pub(super) exchange: Exchange,
}

/// The formats of a request and its answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Exchange {
    /// One JSON object each. If the call gives several answers, they are merged.
    Objects,
    /// One object on each line, in both directions.
    Lines,
    /// The answer is a stream of server-sent events.
    Events,
}

impl Endpoint {
    fn new(&(route, call, name): &(&'static str, &'static str, &'static str)) -> Option<Self> {
        let ((method, path), (service, rpc)) = (route.split_once(' ')?, call.split_once('/')?);
        let service = format!("postrider.v1.{service}");
        let service = api::json::descriptors().get_service_by_name(&service)?;
        let rpc = service.methods().find(|method| method.name() == rpc)?;
        Some(Self {
            method: method.parse().ok()?,
            path,
            name,
            grpc_path: format!("/postrider.v1.{call}"),
            exchange: match (rpc.is_client_streaming(), rpc.is_server_streaming()) {
                (true, true) if path.ends_with("/stream") => Exchange::Lines,
                (false, true) => Exchange::Events,
                _ => Exchange::Objects,
            },
            call: rpc,
        })
    }

    /// Whether the request's fields are in the body, and not in the query.
    pub(super) fn has_body(&self) -> bool {
        ![Method::GET, Method::DELETE].contains(&self.method)
    }

    /// The names of the fields in the path.
    pub(super) fn path_fields(&self) -> impl Iterator<Item = &'static str> {
        self.path.split('/').filter_map(field_name)
    }

    /// The names and decoded values of the fields in `path`, which must match.
    pub(super) fn path_values(&self, path: &str) -> impl Iterator<Item = (&'static str, String)> {
        let segments = self.path.split('/').zip(path.split('/'));
        segments.filter_map(|(pattern, segment)| {
            let name = field_name(pattern)?;
            Some((name, percent_decode_str(segment).decode_utf8_lossy().into()))
        })
    }

    fn matches(&self, path: &str) -> bool {
        let mut segments = path.split('/');
        let fits = |pattern| match (segments.next(), field_name(pattern)) {
            (Some(segment), Some(_)) => !segment.is_empty(),
            (segment, _) => segment == Some(pattern),
        };
        self.path.split('/').all(fits) && segments.next().is_none()
    }
}

fn field_name(segment: &str) -> Option<&str> {
    segment.strip_prefix('{')?.strip_suffix('}')
}

/// Finds the endpoint of a request.
pub(super) fn find(method: &Method, path: &str) -> Result<&'static Endpoint, Problem> {
    let at_path = || ENDPOINTS.iter().filter(|endpoint| endpoint.matches(path));
    at_path().find(|it| it.method == method).ok_or_else(|| {
        let allowed: Vec<&str> = at_path().map(|it| it.method.as_str()).collect();
        match allowed.is_empty() {
            true => Problem::no_route(),
            false => Problem::wrong_method(allowed.join(", ")),
        }
    })
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn every_public_call_has_a_route() {
        assert_eq!(ENDPOINTS.len(), ROUTES.len(), "a route names no call");
        for service in api::json::descriptors().services() {
            for call in service.methods() {
                let has_route = ENDPOINTS.iter().any(|endpoint| endpoint.call == call);
                assert!(has_route, "add {} to ROUTES", call.full_name());
            }
        }
    }

    #[test]
    fn every_route_is_reached_and_can_carry_its_request() {
        let mut names = HashSet::new();
        for endpoint in ENDPOINTS.iter() {
            let (name, request) = (endpoint.name, endpoint.call.input());
            assert!(names.insert(name), "{name} is used twice");
            let found = find(&endpoint.method, endpoint.path).ok();
            assert_eq!(found.map(|found| found.name), Some(name));
            for field in endpoint.path_fields() {
                assert!(
                    api::json::input_fields(&request).iter().any(|it| it.name() == field),
                    "{name} has no {field}"
                );
            }
            let is_object = |message: &prost_reflect::MessageDescriptor| {
                message.package_name() != "google.protobuf"
            };
            let has_object =
                request.fields().any(|it| it.kind().as_message().is_some_and(is_object));
            assert!(endpoint.has_body() || !has_object, "{name} needs a body: use POST");
        }
    }
}
