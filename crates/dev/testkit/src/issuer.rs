//! An OIDC issuer on a loopback port that says what a test tells it to, including what no real provider would.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

/// The audience of its tokens.
pub const AUDIENCE: &str = "entangle";

/// Serves until its runtime ends.
#[derive(Clone)]
pub struct Issuer {
    /// As roles name it.
    pub url: String,
    /// Without keys the issuer responds with 503.
    pub keys: Arc<Mutex<Vec<u8>>>,
    /// More fields of the one document with which the issuer responds to every request.
    pub fields: Arc<Mutex<Value>>,
}

fn signing_key(id: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[id; 32]).unwrap()
}

impl Issuer {
    /// Publishes the signing keys with these IDs.
    pub async fn start(keys: &[u8]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            keys: Arc::new(Mutex::new(keys.to_vec())),
            fields: Arc::new(Mutex::new(json!({}))),
        };
        let (url, keys, fields) = (issuer.url.clone(), issuer.keys.clone(), issuer.fields.clone());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read(&mut [0; 4096]).await;
                let public = |id: &u8| BASE64.encode(signing_key(*id).public_key());
                let jwk = |id: &u8| json!({ "kty": "OKP", "crv": "Ed25519", "kid": id.to_string(), "x": public(id) });
                let keys: Vec<Value> = keys.lock().iter().map(jwk).collect();
                let status = if keys.is_empty() { 503 } else { 200 };
                let mut body = fields.lock().clone();
                (body["issuer"], body["keys"]) = (json!(url), json!(keys));
                for name in ["jwks_uri", "authorization_endpoint", "token_endpoint", "userinfo_endpoint"] {
                    body[name] = json!(format!("{url}/{name}"));
                }
                let body = body.to_string();
                let head =
                    format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
                let _ = stream.write_all((head + &body).as_bytes()).await;
                // Closing with a part of the request unread would reset the connection.
                let _ = stream.shutdown().await;
                let _ = stream.read_to_end(&mut Vec::new()).await;
            }
        });
        issuer
    }

    /// A token that names the key `id` and is signed with `signer`. `changed` replaces claims of a valid one.
    #[must_use]
    pub fn token(&self, (algorithm, id, signer): (&str, u8, u8), changed: &Value) -> String {
        let expiry = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + 600;
        let mut claims = json!({ "iss": self.url, "aud": [AUDIENCE], "sub": "repo:shop/web", "exp": expiry });
        claims.as_object_mut().unwrap().extend(changed.as_object().unwrap().clone());
        let header = json!({ "alg": algorithm, "kid": id.to_string() });
        let signed = format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()));
        let signature = BASE64.encode(signing_key(signer).sign(signed.as_bytes()));
        format!("{signed}.{}", if algorithm == "none" { "" } else { &signature })
    }
}
