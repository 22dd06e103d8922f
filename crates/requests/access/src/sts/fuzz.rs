//! The entry point of the fuzz target `openid_token`. It takes any bytes, and panics only if a token is trusted wrongly.

use std::sync::LazyLock;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::DecodingKey;
use serde_json::{Map, Value};
use types::OrderKey;
use types::identity::{TrustedClaim, WebIdentity};

use super::web_identity::Unverified;
use crate::auth::{Claims, Session, Trust};

const ISSUER: &str = "https://issuer.test";
const AUDIENCE: &str = "entangle";

static SIGNER: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("a seed has 32 bytes"));

/// Verifies bytes as a token. Then signs their first line as the claims of a token, and adds the rest as its UserInfo.
pub fn token(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let claim = |name: &str, value: &str| TrustedClaim { name: name.to_owned(), values: vec![value.to_owned()] };
    let trust = WebIdentity {
        issuer: ISSUER.to_owned(),
        audience: AUDIENCE.to_owned(),
        subjects: Vec::new(),
        ca: None,
        claims: Some(vec![claim("email", "*@example.com"), claim("realm.roles", "storage-?")]),
    };
    assert!(verify(&trust, &text).is_none(), "a token without the issuer's signature was accepted");

    let (payload, user_info) = text.split_once('\n').unwrap_or((&text, ""));
    let message = format!("{}.{}", URL_SAFE_NO_PAD.encode(r#"{"alg":"EdDSA"}"#), URL_SAFE_NO_PAD.encode(payload));
    let signed = format!("{message}.{}", URL_SAFE_NO_PAD.encode(SIGNER.sign(message.as_bytes())));
    let Some(mut claims) = verify(&trust, &signed) else { return };
    let sent: Map<String, Value> = serde_json::from_str(payload).expect("accepted claims are an object");
    let is_audience = |value: &Value| value == AUDIENCE;
    assert!(sent["iss"] == ISSUER && sent["sub"] == claims.subject && sent["exp"].is_number());
    assert!(is_audience(&sent["aud"]) || sent["aud"].as_array().is_some_and(|all| all.iter().any(is_audience)));

    claims.add_user_info(serde_json::from_str(user_info).unwrap_or_default());
    match Trust::new(&trust).admit(&claims, session()) {
        Ok(session) => {
            assert!(session.claims.is_some_and(|accepted| accepted[0].1.ends_with("@example.com")));
            assert!(!sent.contains_key("email") || sent.get("email_verified") != Some(&Value::Bool(false)));
            assert!(sent.get("azp").is_none_or(is_audience), "another client's token was trusted");
        }
        Err(reason) => assert!(!reason.to_string().contains(char::is_control), "a claim can forge a log line"),
    }
}

fn verify(trust: &WebIdentity, token: &str) -> Option<Claims> {
    let key = DecodingKey::from_ed_der(SIGNER.public_key().as_ref());
    Unverified::parse(trust, token).ok()?.verify(trust, &[key]).ok()
}

fn session() -> Session {
    Session {
        access_key: String::new(),
        role: String::new(),
        role_created: OrderKey::default(),
        name: String::new(),
        subject: String::new(),
        expires_ms: 0,
        policy: None,
        source: None,
        provider: None,
        claims: None,
    }
}
