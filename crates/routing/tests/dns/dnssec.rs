//! What DNSSEC does where no zone is signed. The end-to-end tests have signed zones.

use std::time::Duration;

use futures_util::future::join_all;
use routing::{Need, RouteError, Routing, Settings};

use crate::support::{Dns, Fault, TestClock, domain};

#[tokio::test]
async fn a_private_top_level_domain_needs_no_proof() {
    let dns = Dns::serving("").await;
    let routing = dns.routing();
    for name in [
        "mail.test",
        "mailpit.dev.svc.cluster.local",
        "shop.internal",
    ] {
        assert_eq!(routing.signed_route(&domain(name)).await.unwrap(), None);
    }
    assert!(dns.asked().is_empty());
    assert!(routing.signed_route(&domain("local.com")).await.is_err());
}

#[tokio::test]
async fn a_lookup_ends_after_the_time_of_three_queries() {
    let dns = Dns::serving("").await;
    dns.fail("*", Fault::Silence);
    let settings = Settings {
        timeout: Duration::from_millis(60),
        sockets: 1,
        ..dns.settings()
    };
    let routing = Routing::new(settings, TestClock::new()).unwrap();
    let hosts: Vec<String> = (0..4).map(|index| format!("h{index}.test")).collect();
    let before = join_all(hosts.iter().map(|host| routing.addresses(host)));
    let name = domain("shop.com");
    let (_, found) = tokio::join!(biased; before, routing.signed_route(&name));
    assert!(
        matches!(found, Err(RouteError::TimedOut { .. })),
        "{found:?}"
    );
}

#[tokio::test]
async fn a_resolver_that_rejects_edns_gives_routes_and_fails_the_probe() {
    let dns = Dns::serving("shop 60 IN MX 10 mx.shop.test.").await;
    dns.fail("*", Fault::NoEdns);
    let routing = dns.routing();
    let route = routing.resolve(&domain("shop.test")).await.unwrap();
    assert_eq!(route.site().as_str(), "mx.shop.test");
    let fault = routing.probe_dnssec().await.unwrap_err();
    assert_eq!(fault.missing, Need::Signatures);
}
