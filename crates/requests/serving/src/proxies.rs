//! Trusted reverse proxies, whose `X-Forwarded-For` and `X-Forwarded-Proto` headers describe the real client.

use std::net::{IpAddr, SocketAddr};

use http::HeaderMap;
use ipnet::IpNet;

/// The address ranges of the proxies. The default trusts nobody.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedProxies(Vec<IpNet>);

/// A configured proxy is not an address or a range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an IP address or range; write it as 10.0.0.7, 10.0.0.0/24 or 2001:db8::/64")]
pub struct ProxyError(pub String);

impl TrustedProxies {
    /// Parses addresses and ranges that are separated by commas.
    pub fn parse(list: &str) -> Result<Self, ProxyError> {
        let range = |text: &str| {
            let range = text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
            // `10.0.0.7/8` may be a typo, and would trust far more than its author meant. An IPv4-mapped range would never match.
            let is_exact = |range: &IpNet| *range == range.trunc() && range.addr() == range.addr().to_canonical();
            range.filter(is_exact).ok_or_else(|| ProxyError(text.to_owned()))
        };
        list.split(',').map(str::trim).filter(|text| !text.is_empty()).map(range).collect::<Result<_, _>>().map(Self)
    }

    /// Whether no proxy is trusted.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The client's address, and whether the client uses TLS. `peer` and `has_tls` describe the connection; they are the result unless
    /// the peer is a trusted proxy. The address is `None` if a proxy reports one that cannot be parsed.
    ///
    /// Each proxy appends to these headers, and the client can send anything. So they are read from the right.
    #[must_use]
    pub fn client(&self, peer: Option<IpAddr>, has_tls: bool, headers: &HeaderMap) -> (Option<IpAddr>, bool) {
        if !self.trusts(peer) {
            return (peer, has_tls);
        }
        let mut client = peer;
        for hop in entries_from_right(headers, "x-forwarded-for") {
            client = address(hop);
            if !self.trusts(client) {
                break;
            }
        }
        let scheme = entries_from_right(headers, "x-forwarded-proto").next();
        (client, scheme.map_or(has_tls, |scheme| scheme.eq_ignore_ascii_case(b"https")))
    }

    fn trusts(&self, address: Option<IpAddr>) -> bool {
        address.is_some_and(|address| self.0.iter().any(|range| range.contains(&address.to_canonical())))
    }
}

fn entries_from_right<'a>(headers: &'a HeaderMap, name: &'static str) -> impl Iterator<Item = &'a [u8]> {
    let lines = headers.get_all(name).into_iter().rev();
    lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Some load balancers append the client's port.
fn address(entry: &[u8]) -> Option<IpAddr> {
    let text = core::str::from_utf8(entry).ok()?;
    text.parse().ok().or_else(|| text.parse::<SocketAddr>().ok().map(|socket| socket.ip()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn client(peer: &str, name: &'static str, lines: &[&str]) -> (String, bool) {
        let proxies = TrustedProxies::parse("10.0.0.0/24, 2001:db8::1").unwrap();
        let headers = lines.iter().map(|line| (http::HeaderName::from_static(name), line.parse().unwrap())).collect();
        let (address, is_secure) = proxies.client(peer.parse().ok(), false, &headers);
        (address.map(|address| address.to_string()).unwrap_or_default(), is_secure)
    }

    #[test]
    fn the_client_is_the_nearest_address_that_is_not_a_proxy() {
        for (peer, lines, expected) in [
            ("192.0.2.9", &["198.51.100.1"][..], "192.0.2.9"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("::ffff:10.0.0.1", &["192.0.2.9"], "192.0.2.9"),
            ("10.0.0.1", &["198.51.100.1, 192.0.2.9,10.0.0.2"], "192.0.2.9"),
            ("10.0.0.1", &["198.51.100.1", "192.0.2.9:4711"], "192.0.2.9"),
            ("2001:db8::1", &["[2001:db8::9]:4711"], "2001:db8::9"),
            ("10.0.0.1", &["10.0.0.3, 10.0.0.2"], "10.0.0.3"),
            ("10.0.0.1", &["198.51.100.1, unknown"], ""),
        ] {
            assert_eq!(client(peer, "x-forwarded-for", lines).0, expected, "{peer} {lines:?}");
        }
    }

    #[test]
    fn the_scheme_is_that_of_the_nearest_proxy() {
        for (peer, lines, expected) in [
            ("10.0.0.1", &["HTTPS"][..], true),
            ("10.0.0.1", &["https, http"], false),
            ("10.0.0.1", &["https", "http"], false),
            ("10.0.0.1", &[], false),
            ("192.0.2.9", &["https"], false),
        ] {
            assert_eq!(client(peer, "x-forwarded-proto", lines).1, expected, "{peer} {lines:?}");
        }
    }

    #[test]
    fn only_addresses_and_exact_ranges_are_accepted() {
        assert!(TrustedProxies::parse("").unwrap().is_empty());
        for text in ["proxy.example.com", "10.0.0.7/8", "10.0.0.0/33", "10.0.0.1:80", "::ffff:10.0.0.1"] {
            assert_eq!(TrustedProxies::parse(text), Err(ProxyError(text.to_owned())));
        }
    }
}
