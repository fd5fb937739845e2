//! The links in a panel's header: to the next dashboard, and to traces.

use serde_json::{Value, json};
use url::form_urlencoded::byte_serialize;

use super::Panel;

impl Panel {
    /// Links to `dashboard`, with the same time, data source and installation.
    pub(crate) fn link(self, dashboard: &'static str) -> Self {
        Self { link: Some(dashboard), ..self }
    }

    /// Links to the traces that the TraceQL `query` finds in the chosen time.
    pub(crate) fn traces(self, query: &'static str) -> Self {
        Self { traces: Some(query), ..self }
    }

    pub(crate) fn links_to_traces(&self) -> bool {
        self.traces.is_some()
    }

    pub(super) fn links(&self) -> Vec<Value> {
        let dashboard = self.link.map(|name| {
            let kept = "${__url_time_range}&${datasource:queryparam}&${job:queryparam}";
            json!({"title": format!("More on {name}"), "url": format!("/d/postrider-{name}?{kept}")})
        });
        let traces = self.traces.map(|query| json!({"title": "Traces", "url": explore(query)}));
        dashboard.into_iter().chain(traces).collect()
    }
}

/// The address of Grafana's Explore page for `query`.
fn explore(query: &str) -> String {
    let panes = json!({"a": {
        "datasource": "${traces}",
        "queries": [{"refId": "A", "queryType": "traceql", "query": query}],
        "range": {"from": "${__from}", "to": "${__to}"},
    }});
    let mut panes: String = byte_serialize(panes.to_string().as_bytes()).collect();
    // Grafana must find its variables.
    for name in ["traces", "__from", "__to"] {
        panes = panes.replace(&format!("%24%7B{name}%7D"), &format!("${{{name}}}"));
    }
    format!("/explore?schemaVersion=1&panes={}", panes.replace('+', "%20"))
}
