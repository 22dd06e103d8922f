//! Values from text. Every error names where the text was found and how to write it.

use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::time::Duration;

use node::{Engine, MemberRole};
use types::ReplicaId;

use super::Sourced;
use crate::exit::Failure;
use crate::logs::Format;

fn refuse(found: &Sourced, what: &str) -> Failure {
    Failure::usage(format!("{}: {:?} is {what}", found.origin, found.text))
}

pub(crate) fn address(found: &Sourced) -> Result<SocketAddr, Failure> {
    let refused = || refuse(found, "not a listen address; write it as HOST:PORT, for example 127.0.0.1:9000");
    if let Ok(address) = found.text.parse() {
        return Ok(address);
    }
    if let Some(port) = found.text.strip_prefix(':').and_then(|port| port.parse().ok()) {
        return Ok((Ipv4Addr::UNSPECIFIED, port).into());
    }
    match found.text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => {}
        _ => return Err(refused()),
    }
    found.text.to_socket_addrs().ok().and_then(|mut addresses| addresses.next()).ok_or_else(refused)
}

/// An address at which others reach something: a name or an IP address, and a port that is not 0.
pub(crate) fn reached(found: &Sourced) -> Result<String, Failure> {
    let port = found.text.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port.parse::<u16>());
    if matches!(port, Some(Ok(1..))) && !found.text.contains(char::is_whitespace) && found.text.len() <= 255 {
        return Ok(found.text.clone());
    }
    Err(refuse(
        found,
        "not an address that others can reach; write it as HOST:PORT, for example node-1.example.org:9700",
    ))
}

pub(super) fn boolean(found: &Sourced) -> Result<bool, Failure> {
    match found.text.as_str() {
        "true" | "on" | "yes" | "1" => Ok(true),
        "false" | "off" | "no" | "0" => Ok(false),
        _ => Err(refuse(found, "neither true nor false; use one of them")),
    }
}

/// `dace` or `raft`, and which node is to lead with the latter.
pub(super) fn engine(found: &Sourced, leader: Option<&Sourced>) -> Result<Engine, Failure> {
    let number = |leader: &Sourced| {
        let number = leader.text.parse().ok().filter(|number| *number > 0).map(ReplicaId);
        number.ok_or_else(|| refuse(leader, "not a node number; `entangle cluster nodes` lists them"))
    };
    match (found.text.as_str(), leader) {
        ("dace", None) => Ok(Engine::Dace),
        ("dace", Some(leader)) => {
            Err(Failure::usage(format!("{}: no node leads with --engine dace; leave it out", leader.origin)))
        }
        ("raft", leader) => Ok(Engine::Raft { leader: leader.map(number).transpose()? }),
        _ => Err(refuse(found, "neither dace nor raft; use one of them")),
    }
}

pub(super) fn role(found: &Sourced) -> Result<MemberRole, Failure> {
    match found.text.as_str() {
        "full" => Ok(MemberRole::Full),
        "arbiter" => Ok(MemberRole::Arbiter),
        _ => Err(refuse(found, "neither full nor arbiter; use one of them")),
    }
}

pub(super) fn size(found: &Sourced) -> Result<u64, Failure> {
    size_of(&found.text).ok_or_else(|| refuse(found, "not a size; write it as 64MiB, 1GiB or a number of bytes"))
}

/// `64MiB`, `512Mi`, `1.5GB`, `1G`, `65536`, in either case. Units with an `i` are powers of 1024, the others of 1000.
pub(crate) fn size_of(text: &str) -> Option<u64> {
    let text = unsigned(text);
    // The library saturates a size that is too large.
    text.parse()
        .ok()
        .or_else(|| text.parse::<bytesize::ByteSize>().ok().map(|size| size.0).filter(|len| *len < u64::MAX))
}

fn unsigned(text: &str) -> &str {
    text.trim().strip_prefix('+').unwrap_or(text.trim())
}

/// `30s`, `500ms`, `1.5s`, `1h30m`.
pub(super) fn duration(found: &Sourced) -> Result<Duration, Failure> {
    let duration = humantime::parse_duration(unsigned(&found.text))
        .ok()
        // The library reads `5M` as five months, where five minutes is more likely meant.
        .filter(|_| !found.text.contains('M'))
        .filter(|duration| duration.as_millis() <= u128::from(u64::MAX))
        .ok_or_else(|| refuse(found, "not a duration; write it as 30s, 500ms or 1h30m"))?;
    if duration.as_millis() == 0 {
        return Err(Failure::usage(format!("{} must be above 0; give at least 1ms", found.origin)));
    }
    Ok(duration)
}

/// The entries in a segment of the ledger's archive.
pub(super) fn segment_entries(found: &Sourced) -> Result<u64, Failure> {
    let entries = found
        .text
        .trim()
        .parse()
        .ok()
        .filter(|count: &u64| (256..=65_536).contains(count) && count.is_multiple_of(256));
    entries.ok_or_else(|| refuse(found, "not a multiple of 256 from 256 to 65536"))
}

/// The maximum age of a group's copy of the root's rows. A shorter one would expire between two contacts.
pub(super) fn root_age(found: &Sourced) -> Result<Duration, Failure> {
    let age = duration(found)?;
    if age < Duration::from_secs(5) { Err(refuse(found, "too short; give at least 5s")) } else { Ok(age) }
}

pub(crate) fn region(found: &Sourced) -> Result<String, Failure> {
    let valid = (1..=64).contains(&found.text.len())
        && found.text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_');
    if valid {
        return Ok(found.text.clone());
    }
    Err(refuse(found, "not a region; write 1 to 64 letters, digits and dashes, for example us-east-1"))
}

pub(super) fn domains(found: &Sourced) -> Result<Vec<String>, Failure> {
    let mut domains = Vec::new();
    for domain in found.text.split(',').map(str::trim).filter(|domain| !domain.is_empty()) {
        let label = |label: &str| {
            (1..=63).contains(&label.len())
                && !label.starts_with('-')
                && !label.ends_with('-')
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        if domain.len() > 253 || !domain.split('.').all(label) {
            return Err(refuse(
                found,
                "not a domain name; write it as s3.example.org, without scheme, port or wildcard",
            ));
        }
        domains.push(domain.to_ascii_lowercase());
    }
    Ok(domains)
}

pub(super) fn trusted_proxies(found: &Sourced) -> Result<gateway::TrustedProxies, Failure> {
    gateway::TrustedProxies::parse(&found.text).map_err(|error| Failure::usage(format!("{}: {error}", found.origin)))
}

/// Web origins as browsers send them: in lower case, without a path.
pub(super) fn origins(found: &Sourced) -> Result<Vec<String>, Failure> {
    let is_host = |host: &str| {
        !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:[]*".contains(&byte))
    };
    let origin = |text: &str| {
        let text = text.strip_suffix('/').unwrap_or(text);
        let has_scheme = text.split_once("://").is_some_and(|(scheme, host)| !scheme.is_empty() && is_host(host));
        if text == "*" || (has_scheme && text.matches('*').count() <= 1) {
            return Ok(text.to_ascii_lowercase());
        }
        Err(refuse(found, "not a web origin; write it as https://app.example.org, https://*.example.org or *"))
    };
    found.text.split(',').map(str::trim).filter(|text| !text.is_empty()).map(origin).collect()
}

pub(super) fn log_format(found: &Sourced) -> Result<Format, Failure> {
    match found.text.as_str() {
        "auto" => Ok(Format::Auto),
        "human" => Ok(Format::Human),
        "json" => Ok(Format::Json),
        _ => Err(refuse(found, "not a log format; use auto, human or json")),
    }
}

/// Of the known names, the one that was probably meant.
pub(crate) fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    known
        .map(|candidate| (strsim::jaro_winkler(&name.to_ascii_lowercase(), &candidate.to_ascii_lowercase()), candidate))
        .filter(|(likeness, _)| *likeness > 0.8)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, candidate)| candidate)
}

/// Paths, separated by commas.
pub(super) fn paths(found: &Sourced) -> Vec<std::path::PathBuf> {
    found.text.split(',').map(str::trim).filter(|path| !path.is_empty()).map(Into::into).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::Origin;
    use super::*;

    fn found(text: &str) -> Sourced {
        Sourced { text: text.to_owned(), origin: Origin::Flag("x") }
    }

    #[test]
    fn addresses() {
        assert_eq!(address(&found("127.0.0.1:9000")).unwrap().port(), 9000);
        assert_eq!(address(&found(":9000")).unwrap().to_string(), "0.0.0.0:9000");
        assert!(address(&found("[::1]:0")).unwrap().is_ipv6());
        assert!(address(&found("localhost:80")).unwrap().ip().is_loopback());
        for text in ["", "9000", ":", "localhost", "localhost:", "127.0.0.1:70000", "no such host:1"] {
            let refused = address(&found(text)).unwrap_err();
            assert!(refused.sentence.starts_with("--x: ") && refused.sentence.contains("HOST:PORT"), "{refused}");
        }
    }

    #[test]
    fn sizes_and_durations() {
        for (text, len) in [
            ("0", 0),
            ("65536", 65_536),
            ("64MiB", 64 << 20),
            ("1 GiB", 1 << 30),
            ("2MB", 2_000_000),
            ("7B", 7),
            ("+5kB", 5000),
            ("1G", 1_000_000_000),
            ("512Mi", 512 << 20),
            ("64mb", 64_000_000),
            ("1.5GiB", 3 << 29),
        ] {
            assert_eq!(size(&found(text)).unwrap(), len, "{text}");
        }
        for text in ["", "MiB", "-1", "1,5GiB", "64 miles", "99999999999TiB"] {
            assert!(size(&found(text)).is_err(), "{text}");
        }
        assert_eq!(duration(&found("500ms")).unwrap(), Duration::from_millis(500));
        assert_eq!(duration(&found("2m")).unwrap(), Duration::from_secs(120));
        for (text, duration_ms) in [("1h30m", 5_400_000), ("1.5s", 1500), (" +3 s ", 3000), ("1h 30min", 5_400_000)] {
            assert_eq!(duration(&found(text)).unwrap(), Duration::from_millis(duration_ms), "{text}");
        }
        for text in ["", "30", "0s", "-1s", "5M", "999999999999years"] {
            assert!(duration(&found(text)).is_err(), "{text}");
        }
        assert!(duration(&found("0s")).unwrap_err().sentence.starts_with("--x must be above 0"));
    }

    #[test]
    fn origins_need_a_scheme_and_no_path() {
        let parsed = origins(&found("https://App.example.org/, http://localhost:*,*")).unwrap();
        assert_eq!(parsed, ["https://app.example.org", "http://localhost:*", "*"]);
        for text in ["example.org", "https://example.org/app", "https://*.*.org", "https://"] {
            assert!(origins(&found(text)).is_err(), "{text}");
        }
    }

    #[test]
    fn domains_are_split_and_judged() {
        assert_eq!(domains(&found("")).unwrap(), Vec::<String>::new());
        assert_eq!(domains(&found("S3.example.org, localhost")).unwrap(), ["s3.example.org", "localhost"]);
        for text in ["http://x", "a..b", "-a", "*.x", "a:9000"] {
            assert!(domains(&found(text)).is_err(), "{text}");
        }
    }

    #[test]
    fn the_nearest_name_is_near() {
        let known = ["s3.listen", "s3.domains", "admin.listen"];
        assert_eq!(nearest("s3.lisen", known.into_iter()), Some("s3.listen"));
        assert_eq!(nearest("s3.domain", known.into_iter()), Some("s3.domains"));
        assert_eq!(nearest("zzz", known.into_iter()), None);
    }
}
