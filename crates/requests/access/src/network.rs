//! Ranges of addresses, as `aws:SourceIp` names them: `192.0.2.0/24`, `2001:db8::/32`, or one address.

use std::net::IpAddr;

/// A range of addresses with a common prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Network {
    address: IpAddr,
    bits: u8,
}

impl Network {
    /// `None` if the text is not a range, or if its address is not the first of the range.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().ok()?;
        let len = len_of(address);
        let bits = match bits {
            None => len,
            Some(bits) if bits.bytes().all(|byte| byte.is_ascii_digit()) => {
                bits.parse().ok().filter(|&bits| bits <= len)?
            }
            Some(_) => return None,
        };
        let network = Self { address, bits };
        let is_first = network.first_bits(address) == Some(number(address));
        // Client addresses are made canonical before they are compared, so an IPv4-mapped range would never match.
        (is_first && address == address.to_canonical()).then_some(network)
    }

    /// Whether the range contains an address. An IPv4-mapped IPv6 address counts as IPv4.
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.first_bits(address.to_canonical()).is_some_and(|bits| bits == number(self.address))
    }

    /// Whether the range is too wide to count as a restriction (AWS: wider than /8 for IPv4, or /32 for IPv6).
    pub(crate) fn is_broad(&self) -> bool {
        self.bits < if self.address.is_ipv4() { 8 } else { 32 }
    }

    /// The address without its host bits; `None` if it belongs to the other address family.
    fn first_bits(&self, address: IpAddr) -> Option<u128> {
        let len = len_of(self.address);
        let kept = u128::MAX.checked_shl(u32::from(len - self.bits)).unwrap_or(0);
        (len_of(address) == len).then(|| number(address) & kept)
    }
}

fn len_of(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn addresses_lie_in_the_ranges_that_share_their_first_bits() {
        for (range, address, within) in [
            ("192.0.2.0/24", "192.0.2.255", true),
            ("192.0.2.0/24", "192.0.3.0", false),
            ("192.0.2.7", "192.0.2.7", true),
            ("192.0.2.7", "192.0.2.6", false),
            ("192.0.2.7/32", "192.0.2.7", true),
            ("0.0.0.0/0", "203.0.113.9", true),
            ("0.0.0.0/0", "2001:db8::1", false),
            ("::/0", "2001:db8::1", true),
            ("::/0", "203.0.113.9", false),
            ("2001:db8::/32", "2001:db8:ffff::1", true),
            ("2001:db8::/32", "2001:db9::1", false),
            ("192.0.2.0/24", "::ffff:192.0.2.9", true),
            ("::/0", "::ffff:192.0.2.9", false),
            ("192.0.2.128/25", "192.0.2.127", false),
        ] {
            let network = Network::parse(range).unwrap();
            assert_eq!(network.contains(address.parse().unwrap()), within, "{range} {address}");
        }
    }

    #[test]
    fn what_is_no_range_is_refused() {
        for text in [
            "",
            "192.0.2.0/33",
            "192.0.2.1/24",
            "192.0.2.0/",
            "192.0.2.0/+8",
            "2001:db8::/129",
            "host",
            "192.0.2.0/8/8",
            "::ffff:192.0.2.7",
        ] {
            assert_eq!(Network::parse(text), None, "{text}");
        }
    }

    #[test]
    fn broad_ranges() {
        for (range, broad) in
            [("0.0.0.0/0", true), ("10.0.0.0/8", false), ("10.0.0.0/7", true), ("::/0", true), ("2001:db8::/32", false)]
        {
            assert_eq!(Network::parse(range).unwrap().is_broad(), broad, "{range}");
        }
    }
}
