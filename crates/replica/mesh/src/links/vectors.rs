//! The vectors of `docs/internals/formats/mesh.md`, computed and compared: document and code cannot drift apart.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{ClusterId, ReplicaId};

use super::frame::{self, Kind};
use super::greeting::{Hello, Welcome};
use super::identity::{self, JoinRequest};
use super::keying::{Context, Message, Policy, Seal, Secrets, Terms};
use super::probe::Datagram;
use super::refusal::RefusalKind;
use super::relay::{self, Body, Piece};
use super::version::Versions;
use super::{tunnel, udp_check};
use crate::routing::{Announcement, KeyFault, KeyState, LinkReport, Measurement, Reason, Route, Transport, UdpFault};

const DOCUMENT: &str = include_str!("../../../../../docs/internals/formats/mesh.md");

/// Name and hex of every line in a block fenced as `vectors`. Indented lines continue the line before.
fn documented() -> BTreeMap<String, String> {
    let mut vectors: BTreeMap<String, String> = BTreeMap::new();
    let (mut inside, mut last) = (false, String::new());
    for line in DOCUMENT.lines() {
        if line.starts_with("```") {
            inside = line == "```vectors";
        } else if inside {
            let (name, value) =
                if line.starts_with(' ') { (last.as_str(), line) } else { line.split_once(' ').unwrap() };
            last = name.to_owned();
            vectors.entry(last.clone()).or_default().push_str(&value.replace(' ', ""));
        }
    }
    vectors
}

fn computed() -> BTreeMap<String, String> {
    let cluster = ClusterId(core::array::from_fn(|at| at as u8));
    let versions = Versions { min: 1, max: 3 };
    let (from, to) = (ReplicaId(2), ReplicaId(7));
    let (instance, link, ended) = (0x1111_1111_1111_1111, 0x2222_2222_2222_2222, 0x3333_3333_3333_3333);
    let hello = Hello { versions, cluster, from, to, instance, link, ended }.encode();
    let welcome = Welcome { version: 1, from: to, instance: 0x4444_4444_4444_4444 }.encode();
    assert_eq!(Hello::decode(&hello).map(|hello| hello.encode()), Some(hello.clone()));
    assert_eq!(Welcome::decode(&welcome).map(|welcome| welcome.encode()), Some(welcome.clone()));
    let (pin, token, ticket, name) = identity::example_token(cluster);
    assert!(DOCUMENT.lines().any(|line| line == token.0), "{}", token.0);
    let join = JoinRequest {
        versions: Versions { min: 1, max: 1 },
        ticket,
        name: "tokyo-1".to_owned(),
        introduction: Bytes::from_static(b"hi"),
    };
    assert_eq!(JoinRequest::decode(join.encode()), Some(join.clone()));
    [
        ("hello", hello),
        ("welcome", welcome),
        ("urgent", frame::encode(Kind::Urgent, b"now")),
        ("probe", Datagram::Probe(5).encode()),
        ("echo", Datagram::Echo(5).encode()),
        ("pin", Bytes::copy_from_slice(&pin)),
        ("token", Bytes::from(token.1)),
        ("token-name", Bytes::copy_from_slice(&name)),
        ("join", join.encode()),
    ]
    .into_iter()
    .chain(routing())
    .chain(keying())
    .map(|(name, bytes)| (name.to_owned(), hex::encode(bytes)))
    .collect()
}

fn routing() -> [(&'static str, Bytes); 7] {
    let mut tunnel = tunnel::preamble(9700);
    tunnel::append_frame(&mut tunnel, b"quic");
    let direct = Measurement { round_trip_us: 80_000, loss_permille: 10, bandwidth_kib_per_s: 3200 };
    let link = LinkReport {
        is_linked: true,
        direct: Some(direct),
        forwards: true,
        route: Route::Relay(ReplicaId(3)),
        reason: Reason::RelayBetter,
        round_trip_us: 60_000,
        keys: KeyState::Fallback,
        key_fault: Some(KeyFault::Empty),
        transport: Transport::Tcp,
        udp_fault: Some(UdpFault::SmallMtu),
    };
    let announcement = Announcement { sequence: 9, relays: true, links: [(ReplicaId(7), link)].into() };
    let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, &[0x55; 32]);
    let envelope = |body| Bytes::from(relay::seal(&key, ReplicaId(2), 5, body));
    let piece = Piece { packet: 6, index: 1, count: 2, is_virtual: false, bytes: b"quic" };
    [
        ("announcement", announcement.without_transports().encode()),
        ("announcement-3", announcement.encode()),
        ("tunnel", tunnel.into()),
        ("udp-check", udp_check::encode(udp_check::REQUEST, 5, udp_check::SMALL_LEN).into()),
        ("path-probe", envelope(Body::Probe)),
        ("forward", envelope(Body::Forward(ReplicaId(7), piece))),
        ("path-error", envelope(Body::PathError(ReplicaId(7), 9))),
    ]
}

fn keying() -> [(&'static str, Bytes); 6] {
    let (master, slave, policy) = (ReplicaId(2), ReplicaId(7), Policy::Require);
    let context = Context { master, slave, epoch: 3, policy, is_simulated: false, key_id: "k1" };
    let secrets = Secrets::derive(&[0x11; 32], &[0x22; 32], &context);
    let offer = Message::Offer {
        epoch: 3,
        is_simulated: false,
        confirmation: secrets.master_confirmation,
        key_id: "k1".into(),
    };
    let accept = Message::Accept { epoch: 3, is_simulated: false, confirmation: secrets.slave_confirmation };
    let seal = Seal::new(true);
    seal.send_with(3, &secrets.master_key);
    let (header, sealed) = seal.seal(Kind::Urgent, &[Bytes::from_static(b"now")]).unwrap().unwrap();
    [
        ("terms", Terms { policy, sae_id: Some("tokyo".into()) }.append_to(&[])),
        ("master-key", Bytes::copy_from_slice(&secrets.master_key)),
        ("slave-key", Bytes::copy_from_slice(&secrets.slave_key)),
        ("offer", offer.encode()),
        ("accept", accept.encode()),
        ("sealed", [&header.encode()[..], &sealed].concat().into()),
    ]
}

#[test]
fn the_document_and_the_code_agree() {
    assert_eq!(documented(), computed());
}

/// The tables of kinds and codes.
#[test]
fn every_kind_and_code_is_documented() {
    for kind in Kind::ALL {
        let entry = format!("{} `{kind:?}`", kind as u8);
        assert!(DOCUMENT.contains(&entry), "{entry}");
    }
    for code in 1..=63 {
        let kind = RefusalKind::from_code(code);
        let documented = DOCUMENT.contains(&format!("| {code} | "));
        assert_eq!(documented, kind != RefusalKind::Other || code == 63, "code {code}");
        assert!(kind == RefusalKind::Other || u64::from(kind.code()) == code);
    }
}
