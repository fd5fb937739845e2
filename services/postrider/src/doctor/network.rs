//! Checks DNS, outgoing port 25, and the reverse DNS name of this machine.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use delivery::Probe;
use model::{Clock, Domain, SystemClock};
use routing::{Answer, Records};

use super::{CHECK_TIMEOUT, Finding, Grade};
use crate::config::Config;
use crate::print::plural;
use crate::serve::deps;

/// Each step has its own time limit, so that a slow one does not hide the results of the others.
pub(super) async fn check(config: &Config, to: &Domain) -> Vec<Finding> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let Ok(probe) = Probe::prepare(&config.delivery, &clock, &deps::host_name()) else {
        // The check of the files reports this.
        return Vec::new();
    };
    let route = match within(CHECK_TIMEOUT, probe.route(to)).await {
        Ok(route) => route,
        Err(error) => {
            let remedy = "Set delivery.dns_servers to resolvers that answer, or name another domain with --to.";
            return vec![Finding::new("dns", Grade::Bad, error, remedy)];
        }
    };
    let exchangers = plural(route.exchangers().len() as u64, "mail exchanger");
    let dns = Finding::fine("dns", format!("answers: {to} has {exchangers}"));
    let reverse = async {
        let source = probe.source(&route).await?;
        Some(reverse_dns(config, source, &probe.ehlo_name()).await)
    };
    let (port, reverse) = tokio::join!(
        port_25(to, CHECK_TIMEOUT, probe.greet(&route)),
        tokio::time::timeout(CHECK_TIMEOUT, reverse),
    );
    let reverse = reverse.unwrap_or_else(|_| Some(dns_is_silent()));
    [dns, port].into_iter().chain(reverse).collect()
}

async fn within<T>(
    limit: Duration,
    step: impl Future<Output = Result<T, impl ToString>>,
) -> Result<T, String> {
    match tokio::time::timeout(limit, step).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no answer within {} s", limit.as_secs())),
    }
}

/// Checks that a mail exchanger of `to` greets. A firewall that blocks the port usually drops packets silently.
async fn port_25(
    to: &Domain,
    limit: Duration,
    greeting: impl Future<Output = Result<String, String>>,
) -> Finding {
    match within(limit, greeting).await {
        Ok(exchanger) => Finding::fine("port 25", format!("open: connected to {exchanger}")),
        Err(problem) => Finding::new(
            "port 25",
            Grade::Bad,
            format!("cannot reach the mail exchangers of {to}: {problem}"),
            "Check whether outgoing TCP port 25 is blocked. Many hosting companies open it only on request. Or send through a relay: `postrider relay set`.",
        ),
    }
}

fn dns_is_silent() -> Finding {
    let remedy = "Set delivery.dns_servers to resolvers that answer.";
    Finding::new(
        "reverse dns",
        Grade::Doubtful,
        "DNS does not answer",
        remedy,
    )
}

/// Checks that the source address resolves to our EHLO name, and that name back to the address.
async fn reverse_dns(config: &Config, source: IpAddr, ehlo_name: &str) -> Finding {
    let about = "reverse dns";
    if !is_public(source) {
        return Finding::new(
            about,
            Grade::Doubtful,
            format!(
                "mail leaves from the private address {source}, and receivers see another address"
            ),
            "Look up the public address of this machine: its reverse DNS name must be delivery.ehlo_name.",
        );
    }
    let Ok(records) = Records::new(config.delivery.dns_servers.clone()) else {
        return Finding::new(about, Grade::Doubtful, "not looked up", "");
    };
    let names = match records.names(source).await {
        Answer::Found(names) => names,
        Answer::Missing => Vec::new(),
        Answer::Silence => return dns_is_silent(),
    };
    let wanted = ehlo_name.to_ascii_lowercase();
    if !names.contains(&wanted) {
        let found = match names.first() {
            Some(name) => {
                format!("the reverse DNS name of {source} is {name}, but the EHLO name is {wanted}")
            }
            None => format!("{source} has no reverse DNS name, and the EHLO name is {wanted}"),
        };
        let remedy = "Ask the provider of the address for a PTR record, and set delivery.ehlo_name to the same name.";
        return Finding::new(about, Grade::Bad, found, remedy);
    }
    match records.addresses(&wanted).await.contains(&source) {
        true => Finding::fine(
            about,
            format!("the reverse DNS name of {source} is {wanted}, like the EHLO name"),
        ),
        false => Finding::new(
            about,
            Grade::Bad,
            format!(
                "the reverse DNS name of {source} is {wanted}, but {wanted} has another address"
            ),
            "Publish an A or AAAA record for the name with this address.",
        ),
    }
}

fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => {
            let [a, b, ..] = address.octets();
            let is_shared = a == 100 && (64..128).contains(&b);
            !address.is_private()
                && !address.is_loopback()
                && !address.is_link_local()
                && !is_shared
        }
        IpAddr::V6(address) => address.segments()[0] & 0xe000 == 0x2000,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_that_drops_packets_is_named() {
        let to = "blocked.example".parse().unwrap();
        let finding = port_25(&to, Duration::ZERO, std::future::pending()).await;
        assert_eq!((finding.about, finding.grade), ("port 25", Grade::Bad));
        let expected = "cannot reach the mail exchangers of blocked.example: no answer within 0 s";
        assert_eq!(finding.found, expected);
    }
}
