//! What applies to every request: changes must come from the console's own pages, and answers restrict the browser.

use std::net::{IpAddr, SocketAddr};

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use ipnet::IpNet;

/// The header fields of every answer that does not set them itself.
const FIELDS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; font-src 'self'; connect-src 'self'; \
         frame-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("cache-control", "no-store"),
    ("cross-origin-resource-policy", "same-origin"),
    // With "no-referrer", browsers would send "Origin: null" with our own forms.
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-dns-prefetch-control", "off"),
];

/// The middleware around all routes.
pub(crate) async fn protect(request: Request, next: Next) -> Response {
    let mut response = match request.method().is_safe() || is_same_origin(request.headers()) {
        true => next.run(request).await,
        false => {
            let problem = "This form was not sent from a page of the console. Nothing was changed. \
                           If it was, the proxy must use TLS, or pass on the header field Host with its port.";
            (StatusCode::FORBIDDEN, problem).into_response()
        }
    };
    for (name, value) in FIELDS {
        let field = response.headers_mut().entry(name);
        field.or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Browsers send Sec-Fetch-Site by TLS and to loopback, and it stays right if a proxy replaces Host.
fn is_same_origin(headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let origin = text(header::ORIGIN.as_str()).and_then(|origin| origin.split_once("://"));
    origin.is_some_and(|(_, host)| match text("sec-fetch-site") {
        Some(site) => site == "same-origin",
        None => text(header::HOST.as_str()) == Some(host),
    })
}

/// The address of the browser: the last one on the request's way that is not one of our `proxies`.
pub(crate) fn browser(peer: SocketAddr, headers: &HeaderMap, proxies: &[IpNet]) -> IpAddr {
    let lines = headers.get_all("x-forwarded-for").into_iter();
    // A proxy appends to what the browser has sent, so a byte that is not text must spoil only its own entry.
    let mut named = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let mut address = peer.ip().to_canonical();
    while proxies.iter().any(|proxy| proxy.contains(&address)) {
        match named.next_back().and_then(read_address) {
            Some(before) => address = before.to_canonical(),
            None => break,
        }
    }
    address
}

/// An entry of X-Forwarded-For. Some proxies add the port.
fn read_address(entry: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(entry).ok()?.trim();
    let with_port = || Some(text.parse::<SocketAddr>().ok()?.ip());
    text.parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_proxies_can_name_the_browser() {
        let mut headers = HeaderMap::new();
        let way = HeaderValue::from_static("203.0.113.9, 192.0.2.1, 10.0.0.2");
        headers.insert("x-forwarded-for", way);
        let proxies = ["10.0.0.0/8".parse().unwrap()];
        let from = |peer: &str| browser(peer.parse().unwrap(), &headers, &proxies).to_string();
        assert_eq!(from("10.0.0.1:80"), "192.0.2.1");
        assert_eq!(from("198.51.100.7:80"), "198.51.100.7");
    }

    #[test]
    fn a_browser_cannot_pass_for_the_proxy() {
        let (peer, proxies) = ("10.0.0.1:80", ["10.0.0.0/8".parse().unwrap()]);
        for way in [&b"\xff, 192.0.2.1"[..], b"10.0.0.9, 192.0.2.1:4711"] {
            let mut headers = HeaderMap::new();
            headers.insert("x-forwarded-for", HeaderValue::from_bytes(way).unwrap());
            let found = browser(peer.parse().unwrap(), &headers, &proxies);
            assert_eq!(found.to_string(), "192.0.2.1");
        }
    }
}
