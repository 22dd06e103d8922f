//! The settings of mesh paths and of quantum key distribution (QKD).

use std::collections::BTreeMap;
use std::time::Duration;

use mesh::links::Routing;
use mesh::links::keying::{Policy, Qkd};
use qkd::client::{Options, Trust};
use server::QkdConfig;
use types::limits::QKD_ID_LEN_MAX;

use super::{Layers, Sourced, parse};
use crate::exit::Failure;

/// The range of `qkd.renew`.
const RENEW_MIN: Duration = Duration::from_secs(1);
const RENEW_MAX: Duration = Duration::from_secs(3600);
/// Well below the mesh's limit for fetching a key, so that a key that never arrives is reported as missing.
const LATE_KEY_WAIT: Duration = Duration::from_secs(3);

pub(super) fn routing(layers: &Layers<'_>) -> Result<Routing, Failure> {
    Ok(Routing {
        uses_relays: parse::boolean(&layers.find("mesh.relay"))?,
        uses_tcp: parse::boolean(&layers.find("mesh.tcp"))?,
        relay_rate: parse::size(&layers.find("mesh.relay_limit"))?,
        ..Routing::default()
    })
}

pub(super) fn qkd(layers: &Layers<'_>) -> Result<QkdConfig, Failure> {
    let (found, renew) = (layers.find("qkd.policy"), layers.find("qkd.renew"));
    let config = QkdConfig {
        server: server(layers)?,
        sae_id: layers.optional("qkd.sae_id").map(sae_id).transpose()?,
        policy: Policy::named(&found.text).ok_or_else(|| invalid(&found, "off, prefer or require"))?,
        peers: peers(&layers.find("qkd.peers"))?,
        allows_simulated: parse::boolean(&layers.find("qkd.allow_simulated"))?,
        overrides_require: parse::boolean(&layers.find("qkd.override"))?,
        renew_interval: parse::duration(&renew)?,
    };
    if !(RENEW_MIN..=RENEW_MAX).contains(&config.renew_interval) {
        return Err(invalid(&renew, "a time between 1s and 60m"));
    }
    if config.server.is_none() && config.peers.values().chain([&config.policy]).any(|policy| *policy != Policy::Off) {
        return Err(Failure::usage("a QKD policy other than off needs a key server; name one with --qkd-url"));
    }
    Ok(config)
}

fn server(layers: &Layers<'_>) -> Result<Option<Options>, Failure> {
    let text = |key| layers.optional(key).map(|found| found.text);
    let trust = match (text("qkd.ca"), text("qkd.pin")) {
        (Some(_), Some(_)) => return Err(Failure::usage("--qkd-ca and --qkd-pin exclude each other; set one of them")),
        (Some(ca), None) => Some(Trust::Ca(ca.into())),
        (None, pin) => pin.map(|pin| Trust::Pinned(pin.into())),
    };
    match (text("qkd.url"), trust, text("qkd.cert"), text("qkd.key")) {
        (None, None, None, None) => Ok(None),
        (Some(url), Some(trust), Some(certificate), Some(key)) => {
            let (certificate, key, timeout) = (certificate.into(), key.into(), Qkd::default().fetch_timeout);
            Ok(Some(Options { url, trust, certificate, key, timeout, late_key_wait: LATE_KEY_WAIT }))
        }
        _ => Err(Failure::usage(
            "a key server needs all of --qkd-url, --qkd-ca (or --qkd-pin), --qkd-cert and --qkd-key",
        )),
    }
}

fn sae_id(found: Sourced) -> Result<String, Failure> {
    let is_valid = found.text.len() <= QKD_ID_LEN_MAX && found.text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    if is_valid { Ok(found.text) } else { Err(invalid(&found, "at most 128 printable ASCII characters")) }
}

fn peers(found: &Sourced) -> Result<BTreeMap<String, Policy>, Failure> {
    let is_name =
        |name: &str| !name.is_empty() && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    let entry = |item: &str| {
        let (name, text) = item.split_once('=').filter(|(name, _)| is_name(name))?;
        Some((name.to_owned(), Policy::named(text)?))
    };
    let items = found.text.split(',').map(str::trim).filter(|item| !item.is_empty());
    items
        .map(entry)
        .collect::<Option<_>>()
        .ok_or_else(|| invalid(found, "a node name and a policy, such as tokyo=require"))
}

fn invalid(found: &Sourced, expected: &str) -> Failure {
    Failure::usage(format!("{}: {:?} is invalid; expected {expected}", found.origin, found.text))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::{Environment, Layer};
    use super::*;

    const SERVER: [(&str, &str); 4] =
        [("qkd.url", "https://kme"), ("qkd.ca", "a"), ("qkd.cert", "b"), ("qkd.key", "c")];

    fn read(flags: &[(&'static str, &str)]) -> Result<(Routing, QkdConfig), Failure> {
        let flags = flags.iter().map(|(key, text)| (*key, (*text).to_owned())).collect();
        let layers = Layers { flags, environment: &Environment::default(), file: Layer::new(), path: "".as_ref() };
        Ok((routing(&layers)?, qkd(&layers)?))
    }

    #[test]
    fn the_defaults_are_those_of_the_mesh_and_policies_are_read_by_peer() {
        assert_eq!(read(&[]).unwrap(), (Routing::default(), QkdConfig::default()));
        let (_, qkd) = read(&[&SERVER[..], &[("qkd.peers", "a=require, b-2=off")]].concat()).unwrap();
        assert_eq!(qkd.peers, [("a".into(), Policy::Require), ("b-2".into(), Policy::Off)].into());
    }

    #[test]
    fn a_pin_replaces_the_ca() {
        let (_, qkd) = read(&[SERVER[0], ("qkd.pin", "p"), SERVER[2], SERVER[3]]).unwrap();
        assert_eq!(qkd.server.unwrap().trust, Trust::Pinned("p".into()));
        let both = read(&[&SERVER[..], &[("qkd.pin", "p")]].concat()).unwrap_err();
        assert!(both.sentence.contains("exclude each other"), "{both}");
    }

    #[test]
    fn invalid_and_incomplete_settings_are_refused() {
        for (setting, part) in [
            (("qkd.policy", "maybe"), "off, prefer or require"),
            (("qkd.policy", "require"), "needs a key server"),
            (("qkd.peers", "a=prefer"), "needs a key server"),
            (("qkd.peers", "Tokyo=require"), "tokyo=require"),
            (("qkd.renew", "10ms"), "between 1s and 60m"),
            (("qkd.sae_id", "tōkyō"), "printable ASCII"),
            (SERVER[0], "all of --qkd-url"),
        ] {
            let refused = read(&[setting]).unwrap_err();
            assert!(refused.sentence.contains(part), "{setting:?}: {refused}");
        }
    }
}
