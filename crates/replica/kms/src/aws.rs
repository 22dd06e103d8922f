//! `Encrypt` and `Decrypt` of AWS KMS, with symmetric keys.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use reqwest::{Client, Url};
use serde_json::{Value, json};
use store::external::{AwsSigner, ExternalError, Settings};

use crate::call::ErrorKind::{Denied, Disabled, Invalid, NotFound, Unavailable};
use crate::call::{Call, Error, Outcome};
use crate::endpoint;

pub(crate) struct Aws {
    client: Client,
    url: Option<Url>,
    credentials: Option<PathBuf>,
    /// Kept until the settings change, because it caches temporary credentials.
    signer: Mutex<Option<(Settings, Arc<AwsSigner>)>>,
}

impl Aws {
    pub(crate) fn new(url: Option<&str>, ca: Option<&Path>, credentials: Option<PathBuf>) -> Result<Self, Error> {
        let url = url.map(endpoint::parse_url).transpose()?;
        Ok(Self { client: endpoint::client(url.as_ref(), ca)?, url, credentials, signer: Mutex::default() })
    }

    pub(crate) async fn send(&self, call: Call<'_>) -> Outcome {
        let (target, input, output) = if call.wraps {
            ("TrentService.Encrypt", "Plaintext", "CiphertextBlob")
        } else {
            ("TrentService.Decrypt", "CiphertextBlob", "Plaintext")
        };
        let mut body = json!({ "EncryptionContext": {} });
        body[input] = endpoint::to_base64(call.input);
        for (name, value) in call.context {
            body["EncryptionContext"][*name] = json!(value);
        }
        // An alias may point to a newer key by now. The ciphertext names the key that made it.
        if call.wraps || !call.key.contains("alias/") {
            body["KeyId"] = json!(call.key);
        }
        let (body, signer) = (body.to_string().into_bytes(), self.signer()?);
        let (url, region) = self.locate(call.key, signer.region.as_deref())?;
        let request = http::Request::post(url.as_str())
            .header("content-type", "application/x-amz-json-1.1")
            .header("x-amz-target", target)
            .body(body.clone())
            .map_err(|error| Invalid.because(error))?;
        let headers = signer.sign(request, "kms", &region).await.map_err(|error| no_credentials(&error))?;
        let (status, response) = endpoint::send(self.client.post(url).headers(headers).body(body)).await?;
        if status == 200 { endpoint::from_base64(&response[output]) } else { Err(refusal(status, &response)) }
    }

    /// The endpoint and the region of a key. An ARN names its own region.
    fn locate(&self, key: &str, default: Option<&str>) -> Result<(Url, String), Error> {
        let region = key.strip_prefix("arn:").and_then(|rest| rest.split(':').nth(2)).or(default);
        let region = region.ok_or_else(|| {
            Unavailable.because("the AWS region is unknown; set AWS_REGION, or name the key by its ARN")
        })?;
        // The region becomes part of a host name. With `s3` or `s3-…` there, the host would be somebody's bucket.
        let is_region = region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && region.split_once('-').is_some_and(|(area, _)| area.bytes().all(|byte| byte.is_ascii_lowercase()));
        if !is_region {
            return Err(NotFound.because(format!("{region:?} is not an AWS region")));
        }
        let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
        let regional = || endpoint::parse_url(&format!("https://kms.{region}.amazonaws.com{suffix}"));
        Ok((self.url.clone().map_or_else(regional, Ok)?, region.to_owned()))
    }

    fn signer(&self) -> Result<Arc<AwsSigner>, Error> {
        let text = self.credentials.as_deref().map(endpoint::read_credentials).transpose()?.unwrap_or_default();
        let settings = Settings::parse(&text).map_err(|error| no_credentials(&error))?;
        if settings.endpoint().is_some() && self.url.is_none() {
            return Err(Unavailable.because("the file in kms.credentials names an endpoint; give it in kms.url"));
        }
        let mut known = self.signer.lock();
        if let Some((_, signer)) = known.as_ref().filter(|(old, _)| *old == settings) {
            return Ok(signer.clone());
        }
        let signer = Arc::new(AwsSigner::new(&settings).map_err(|error| no_credentials(&error))?);
        *known = Some((settings, signer.clone()));
        Ok(signer)
    }
}

fn no_credentials(error: &ExternalError) -> Error {
    Unavailable.because(format!("the credentials for AWS KMS are unusable: {error}"))
}

fn refusal(status: u16, response: &Value) -> Error {
    // The protocol allows `NAMESPACE#CODE:URL`.
    let code =
        response["__type"].as_str().and_then(|name| name.split(':').next()?.rsplit('#').next()).unwrap_or_default();
    let kind = match code {
        "DisabledException" | "KMSInvalidStateException" => Disabled,
        "AccessDeniedException" => Denied,
        "NotFoundException" | "InvalidArnException" => NotFound,
        "InvalidCiphertextException" | "IncorrectKeyException" | "InvalidKeyUsageException" => Invalid,
        // The message of a wrong signature repeats the request's headers, with the session token.
        _ => return Unavailable.because(format!("AWS KMS returned {status} {code}")),
    };
    let message = response["message"].as_str().or(response["Message"].as_str()).unwrap_or("no message");
    kind.because(format!("AWS KMS returned {code}: {message}"))
}
