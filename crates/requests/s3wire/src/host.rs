//! Virtual-host addressing: which bucket a `Host` header names.
//!
//! s3s's own `MultiDomain` takes any unknown host for a bucket name (`localhost:9000` would be one); here a
//! host under none of the configured domains names no bucket, and the path does.

use s3s::S3Result;
use s3s::host::{S3Host, VirtualHost};

/// The configured domains, lower case.
#[derive(Clone, Debug)]
pub struct Domains(Vec<String>);

/// A configured domain is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a domain name; give it without scheme, port and path, as in `s3.example.com`")]
pub struct DomainError(pub String);

impl Domains {
    /// Validates the configured domains.
    pub fn new(configured: &[String]) -> Result<Self, DomainError> {
        let mut domains = Vec::with_capacity(configured.len());
        for domain in configured {
            let domain = domain.to_ascii_lowercase();
            let label =
                |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
            if domain.is_empty() || domain.len() > 253 || !domain.split('.').all(label) {
                return Err(DomainError(domain));
            }
            domains.push(domain);
        }
        // The longest match wins: `a.example.com` before `example.com`.
        domains.sort_by_key(|domain| core::cmp::Reverse(domain.len()));
        Ok(Self(domains))
    }

    /// The domains, in lower case.
    pub fn names(&self) -> &[String] {
        &self.0
    }

    /// The bucket that the host names, lower case.
    pub fn bucket(&self, host: &str) -> Option<String> {
        if self.0.is_empty() {
            return None;
        }
        let host = name_of(host);
        for domain in &self.0 {
            if host == *domain {
                return None;
            }
            if let Some(bucket) = host.strip_suffix(domain.as_str()).and_then(|rest| rest.strip_suffix('.')) {
                return Some(bucket.to_owned());
            }
        }
        None
    }

    /// The name in a `Host` header, if it is neither an IP address nor a configured domain or one of its subdomains.
    pub fn unconfigured(&self, host: &str) -> Option<String> {
        let name = name_of(host);
        let is_address = name.starts_with('[') || name.parse::<std::net::IpAddr>().is_ok();
        (!is_address && !self.0.contains(&name) && self.bucket(host).is_none()).then_some(name)
    }
}

/// A host without its port and its final dot, in lower case.
fn name_of(host: &str) -> String {
    let host = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
        _ => host,
    };
    host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase()
}

impl S3Host for Domains {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        let named = VirtualHost::new(host);
        Ok(match self.bucket(host) {
            Some(bucket) => named.with_bucket(bucket),
            None => named,
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn domains(names: &[&str]) -> Result<Domains, DomainError> {
        Domains::new(&names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn only_configured_domains_name_buckets() {
        let two = domains(&["S3.example.com", "example.com"]).unwrap();
        for (host, bucket) in [
            ("logs.s3.example.com", Some("logs")),
            ("LOGS.S3.Example.com:9000", Some("logs")),
            ("a.b.s3.example.com", Some("a.b")),
            ("s3.example.com", None),
            ("www.example.com", Some("www")),
            ("localhost:9000", None),
            ("127.0.0.1:9000", None),
            ("nots3.example.org", None),
        ] {
            assert_eq!(two.bucket(host).as_deref(), bucket, "{host}");
        }
        assert_eq!(domains(&[]).unwrap().bucket("logs.s3.example.com"), None);
        assert!(domains(&["http://x"]).is_err());
        assert!(domains(&[""]).is_err());
    }
}
