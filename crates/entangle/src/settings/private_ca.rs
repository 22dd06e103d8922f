//! The settings with which a node issues its own HTTPS certificates.

use std::net::IpAddr;

use frontend::{Fingerprint, PrivateCaConfig};

use super::cluster_file::host_of;
use super::{Layers, Sourced, parse};
use crate::exit::Failure;

/// Every TLS handshake carries all names.
const NAMES_MAX: usize = 100;

/// `None` if the node does not use the private CA.
pub(super) fn read(layers: &Layers<'_>) -> Result<Option<PrivateCaConfig>, Failure> {
    let (listed, fingerprint) = (layers.optional("private_ca.names"), layers.optional("private_ca.fingerprint"));
    let enabled = layers.find("private_ca.enabled");
    if !parse::boolean(&enabled)? {
        // Whoever gives only these expects HTTPS, and must not get plain HTTP.
        return match listed.or(fingerprint).filter(|_| layers.optional("s3.tls_cert").is_none()) {
            Some(given) => Err(Failure::usage(format!(
                "{} is given alone; add --private-ca (private_ca.enabled in the file), or remove it",
                given.origin
            ))),
            None => Ok(None),
        };
    }
    let mut names = listed.as_ref().map(names).transpose()?.unwrap_or_default();
    names.extend(layers.optional("mesh.advertise").and_then(|address| name(host_of(&address.text))));
    let parse = |found: Sourced| {
        found.text.parse::<Fingerprint>().map_err(|error| Failure::usage(format!("{}: {error}", found.origin)))
    };
    Ok(Some(PrivateCaConfig { names, fingerprint: fingerprint.map(parse).transpose()? }))
}

fn names(found: &Sourced) -> Result<Vec<String>, Failure> {
    let texts: Vec<&str> = found.text.split(',').map(str::trim).filter(|text| !text.is_empty()).collect();
    if texts.len() > NAMES_MAX {
        let sentence =
            format!("{} has more than {NAMES_MAX} names; use a wildcard such as *.example.org", found.origin);
        return Err(Failure::usage(sentence));
    }
    let refuse = |text: &str| {
        Failure::usage(format!(
            "{}: {text:?} is not a host name or an IP address; write it as s3.example.org or *.example.org, without \
             scheme or port",
            found.origin
        ))
    };
    texts.into_iter().map(|text| name(text).ok_or_else(|| refuse(text))).collect()
}

/// A name as a certificate has it; `None` if no verifier would accept it.
fn name(text: &str) -> Option<String> {
    if let Ok(ip) = text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        return Some(ip.to_string());
    }
    let text = text.strip_suffix('.').unwrap_or(text);
    let host = text.strip_prefix("*.").filter(|domain| domain.contains('.')).unwrap_or(text);
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let is_mistyped_ip = host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    (text.len() <= 253 && host.split('.').all(is_label) && !is_mistyped_ip).then(|| text.to_ascii_lowercase())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::{Environment, Layer, Settings};
    use super::*;

    fn load(flags: &[(&'static str, &str)]) -> Result<Option<PrivateCaConfig>, Failure> {
        let flags: Layer = flags.iter().map(|(key, text)| (*key, (*text).to_owned())).collect();
        Ok(Settings::load(flags, &Environment::default(), None)?.private_ca)
    }

    #[test]
    fn names_are_normalised_and_include_the_advertised_host() {
        let names = ("private_ca.names", "S3.example.org., *.example.org,[::2]");
        let found = load(&[("private_ca.enabled", "true"), names, ("mesh.advertise", "[2001:db8::1]:9700")]);
        assert_eq!(found.unwrap().unwrap().names, ["s3.example.org", "*.example.org", "::2", "2001:db8::1"]);
        assert!(load(&[names]).unwrap_err().sentence.contains("--private-ca-name is given alone"));
        for text in ["https://s3.example.org", "s3.example.org:9000", "*.org", "a.*.org", "10.0.0.256", "büro.example"]
        {
            let refused = load(&[("private_ca.enabled", "true"), ("private_ca.names", text)]).unwrap_err();
            assert!(refused.sentence.contains("is not a host name"), "{text}: {refused}");
        }
    }
}
