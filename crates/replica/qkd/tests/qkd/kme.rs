//! The simulated key server, with Entangle's client and with raw requests.

use std::time::Duration;

use qkd::client::{Client, Error, Options};
use qkd::e91::Channel;
use qkd::kme::{Config, Files, Simulator, StartError};

use crate::support::{Kme, config};

#[tokio::test]
async fn both_sides_fetch_the_same_simulated_key_once() {
    let kme = Kme::start(Channel::default()).await;
    let (alice, bob) = (kme.client("alice"), kme.client("bob"));
    let status = bob.status("alice").await.unwrap();
    assert_eq!((&*status.source_kme_id, &*status.master_sae_id, &*status.slave_sae_id), ("kme-bob", "bob", "alice"));
    assert_eq!(status.status_extension["entangle_simulated"], true);
    let (first, second) = (alice.new_key("bob", 256).await.unwrap(), bob.new_key("alice", 512).await.unwrap());
    assert!(
        first.is_simulated
            && first.bytes.len() == 32
            && second.bytes.len() == 64
            && first.bytes[..] != second.bytes[..32]
    );
    assert!(matches!(alice.key_by_id("bob", &first.id).await, Err(Error::Unauthorized(_))), "the master asks again");
    assert_eq!(bob.key_by_id("alice", &first.id).await.unwrap(), first);
    assert_eq!(alice.key_by_id("bob", &second.id).await.unwrap(), second);
    let gone = Error::KeyNotFound("one or more keys specified are not found on KME".into());
    assert_eq!(bob.key_by_id("alice", &first.id).await, Err(gone));
    assert!(matches!(alice.new_key("bob", 257).await, Err(Error::Rejected(400, _))));
    assert!(matches!(alice.status("../x y").await, Err(Error::Rejected(400, _))));
}

#[tokio::test]
async fn bad_requests_get_the_errors_of_the_standard_and_cost_no_key() {
    let kme = Kme::start(Channel::default()).await;
    let (_, issued) = kme.raw("alice", "GET /api/v1/keys/bob/enc_keys?number=2&size=128", "").await;
    let id = issued["keys"][1]["key_ID"].as_str().unwrap();
    let one_unknown = format!(r#"{{"key_IDs":[{{"key_ID":"{id}"}},{{"key_ID":"x"}}]}}"#);
    for (line, body, message) in [
        ("GET /api/v1/keys/alice/enc_keys?size=257", "", "size shall be a multiple of 8"),
        ("GET /api/v1/keys/alice/enc_keys?size=8", "", "size must be between"),
        ("GET /api/v1/keys/alice/enc_keys?number=-1", "", "positive integer"),
        ("POST /api/v1/keys/alice/enc_keys", r#"{"number":18446744073709551615}"#, "between 1 and 32"),
        ("POST /api/v1/keys/alice/enc_keys", r#"{"extension_mandatory":[{"x_y":1}]}"#, "not all extension_mandatory"),
        ("POST /api/v1/keys/alice/enc_keys", r#"{"additional_slave_SAE_IDs":["c"]}"#, "not supported"),
        ("POST /api/v1/keys/alice/enc_keys", "{", "invalid body"),
        ("POST /api/v1/keys/alice/dec_keys", one_unknown.as_str(), "not found on KME"),
        ("GET /api/v1/keys/alice/dec_keys", "", "between 1 and 32"),
        ("GET /api/v1/keys/bob/status", "", "no other SAE"),
        ("POST /simulator/v1/fibres/alice", r#"{"eavesdrop":2}"#, "between 0 and 1"),
    ] {
        let (status, error) = kme.raw("bob", line, body).await;
        assert!(
            status == 400 && error["message"].as_str().unwrap().contains(message),
            "{line} {body}: {status} {error}"
        );
    }
    let (status, claimed) = kme.raw("bob", &format!("GET /api/v1/keys/alice/dec_keys?key_ID={id}"), "").await;
    assert_eq!((status, &claimed["keys"][0]), (200, &issued["keys"][1]));
}

#[tokio::test]
async fn an_eavesdropper_starves_the_pool_until_it_is_switched_off() {
    let kme = Kme::start(Channel { eavesdropping: 1.0, ..Channel::default() }).await;
    let alice = kme.client("alice");
    assert!(matches!(alice.new_key("bob", 256).await, Err(Error::Unavailable(503, _))));
    assert_eq!(
        alice.status("bob").await.unwrap().status_extension["entangle_last_block"]["abort"],
        "the CHSH test failed"
    );
    assert_eq!(kme.raw("alice", "POST /simulator/v1/fibres/bob", r#"{"eavesdrop":0}"#).await.0, 200);
    kme.until(|status| status.stored_key_count > 0).await;
    alice.new_key("bob", 256).await.unwrap();
}

#[tokio::test]
async fn faults_can_be_switched_on() {
    let kme = Kme::start(Channel::default()).await;
    let (alice, bob) = (kme.client("alice"), kme.client("bob"));
    let fault =
        async |name: &str| kme.raw("bob", "POST /simulator/v1/fibres/alice", &format!(r#"{{"fault":"{name}"}}"#)).await;
    fault("wrong_key").await;
    let key = alice.new_key("bob", 256).await.unwrap();
    assert_ne!(bob.key_by_id("alice", &key.id).await.unwrap().bytes, key.bytes);
    fault("slow").await;
    let timeout = Duration::from_millis(200);
    let hasty = Client::new(&Options { timeout, ..kme.options("alice") }).unwrap();
    assert_eq!(hasty.new_key("bob", 256).await, Err(Error::Timeout(timeout)));
    fault("empty").await;
    assert!(matches!(alice.new_key("bob", 256).await, Err(Error::Unavailable(503, _))));
}

#[tokio::test]
async fn both_sides_check_certificates() {
    let kme = Kme::start(Channel::default()).await;
    let elsewhere = tempfile::tempdir().unwrap();
    Simulator::bind(&config(elsewhere.path(), &["alice", "bob"])).await.unwrap();
    let Files { ca, certificate, key } = Files::of(elsewhere.path(), "alice");
    let status = async |options: Options| Client::new(&options).unwrap().status("bob").await;
    assert!(matches!(
        status(Options { trust: qkd::client::Trust::Ca(ca), ..kme.options("alice") }).await,
        Err(Error::Tls(_))
    ));
    // The server's alert may be overtaken by the reset of its connection.
    let foreign = status(Options { certificate, key, ..kme.options("alice") }).await;
    assert!(matches!(foreign, Err(Error::Tls(_) | Error::Unreachable(_))), "{foreign:?}");
    // A second start keeps the CA and the existing certificates, and adds an SAE that the first does not know.
    Simulator::bind(&config(kme.directory.path(), &["alice", "carol"])).await.unwrap();
    assert!(matches!(status(kme.options("carol")).await, Err(Error::Unauthorized(_))));
    status(kme.options("alice")).await.unwrap();
}

#[tokio::test]
async fn a_bad_configuration_is_refused_before_any_file_is_written() {
    let directory = tempfile::tempdir().unwrap();
    let start = async |config: Config| Simulator::bind(&config).await.err().unwrap();
    assert!(matches!(start(config(directory.path(), &["a", "a"])).await, StartError::SaeCount));
    assert!(matches!(start(config(directory.path(), &["a", "../b"])).await, StartError::SaeId(_)));
    let channel = Channel { fibre_km: f64::NAN, ..Channel::default() };
    assert!(matches!(start(Config { channel, ..config(directory.path(), &["a", "b"]) }).await, StartError::Channel(_)));
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}
