//! The routes `encrypt` and `decrypt` of the transit engine of OpenBao and Vault.

use std::path::{Path, PathBuf};

use serde_json::json;
use zeroize::Zeroizing;

use crate::call::ErrorKind::{Denied, Disabled, Invalid, NotFound, Unavailable};
use crate::call::{Call, Error, Outcome};
use crate::endpoint::{self, Https};

pub(crate) struct Transit {
    https: Https,
    mount: String,
    /// Read for each call, because an agent replaces the token before it expires.
    token_file: PathBuf,
}

impl Transit {
    pub(crate) fn new(url: &str, ca: Option<&Path>, token_file: PathBuf) -> Result<Self, Error> {
        let url = endpoint::parse_url(url)?;
        let mount = url.as_str().trim_end_matches('/').to_owned();
        if !mount.contains("/v1/") {
            return Err(Invalid.because("kms.url must include the mount, as in https://bao.example:8200/v1/transit"));
        }
        Ok(Self { https: Https::new(Some(&url), ca), mount, token_file })
    }

    pub(crate) async fn send(&self, call: Call<'_>) -> Outcome {
        if call.key.contains(['/', ':']) {
            return Err(NotFound.because("the name of a transit key has no `/` or `:`"));
        }
        let text = endpoint::read_credentials(&self.token_file)?;
        let token = text.trim();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Unavailable.because("the file in kms.credentials must hold only the token"));
        }
        let (route, body) = if call.wraps {
            ("encrypt", json!({ "plaintext": endpoint::to_base64(call.input) }))
        } else {
            ("decrypt", json!({ "ciphertext": String::from_utf8_lossy(call.input) }))
        };
        let request = self.https.client()?.post(format!("{}/{route}/{}", self.mount, call.key)).body(body.to_string());
        let request = request.header("x-vault-token", token).header("x-vault-request", "true");
        let (status, response) = endpoint::send(request.header("content-type", "application/json")).await?;
        let data = &response["data"];
        match (status, data["ciphertext"].as_str()) {
            (200, _) if !call.wraps => endpoint::from_base64(&data["plaintext"]),
            (200, Some(wrapped)) => Ok(Zeroizing::new(wrapped.as_bytes().to_vec())),
            (200, None) => Err(endpoint::malformed()),
            _ => Err(refusal(status, response["errors"][0].as_str(), token)),
        }
    }
}

/// The API has no error codes, so only the text tells the causes of one status apart. A response without one is a proxy's.
fn refusal(status: u16, text: Option<&str>, token: &str) -> Error {
    let kind = match (status, text) {
        (400, Some(text)) if text.contains("key not found") => NotFound,
        (400 | 500, Some(text)) if text.contains("soft-deleted") || text.contains("disallowed by policy") => Disabled,
        (400, Some(_)) => Invalid,
        (403, Some(text)) if !text.contains("invalid token") => Denied,
        _ => Unavailable,
    };
    kind.because(format!("the key service returned {status} {}", text.unwrap_or_default().replace(token, "[redacted]")))
}
