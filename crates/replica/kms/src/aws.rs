//! `Encrypt` and `Decrypt` of AWS KMS, with symmetric keys.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use reqwest::Url;
use serde_json::{Value, json};
use store::external::{AwsSigner, ExternalError, Settings};

use crate::call::ErrorKind::{Denied, Disabled, Invalid, NotFound, Unavailable};
use crate::call::{Call, Error, Outcome};
use crate::endpoint::{self, Https};

/// How long a call waits for one region of a multi-Region key, so that there is time left for the other.
const REGION_TIMEOUT: Duration = Duration::from_secs(4);
/// How long calls go to the replica first, after it has stood in for a region.
const REPLICA_FIRST_FOR: Duration = Duration::from_secs(60);

pub(crate) struct Aws {
    https: Https,
    url: Option<Url>,
    credentials: Option<PathBuf>,
    /// Kept until the settings change, because it caches temporary credentials.
    signer: Mutex<Option<(Settings, Arc<AwsSigner>)>>,
    /// The ARN whose replica has last stood in for it, and since when.
    failed_over: Mutex<Option<(String, Instant)>>,
}

impl Aws {
    pub(crate) fn new(url: Option<&str>, ca: Option<&Path>, credentials: Option<PathBuf>) -> Result<Self, Error> {
        let url = url.map(endpoint::parse_url).transpose()?;
        let https = Https::new(url.as_ref(), ca);
        Ok(Self { https, url, credentials, signer: Mutex::default(), failed_over: Mutex::default() })
    }

    pub(crate) async fn send(&self, call: Call<'_>) -> Outcome {
        endpoint::from_base64(&self.respond(call).await?[if call.wraps { "CiphertextBlob" } else { "Plaintext" }])
    }

    /// Makes a call for the ARN in its response, which names the key that has done the work.
    pub(crate) async fn identify(&self, call: Call<'_>) -> Result<String, Error> {
        self.respond(call).await?["KeyId"].as_str().map(str::to_owned).ok_or_else(endpoint::malformed)
    }

    /// The replica of a multi-Region key in the node's region stands in for a region that is lost. It does not overrule a
    /// refusal, because disabling the key is how an operator revokes it.
    async fn respond(&self, call: Call<'_>) -> Result<Value, Error> {
        let signer = self.signer()?;
        let Some(replica) = signer.region.as_deref().and_then(|region| replica_in(call.key, region)) else {
            return self.request(call, &signer).await;
        };
        let ask = |key| {
            let limited = tokio::time::timeout(REGION_TIMEOUT, self.request(Call { key, ..call }, &signer));
            async { limited.await.unwrap_or_else(|_| Err(Unavailable.because("AWS KMS did not respond in time"))) }
        };
        let is_recent = |(arn, since): &(String, Instant)| arn == call.key && since.elapsed() < REPLICA_FIRST_FOR;
        let is_replica_first = self.failed_over.lock().as_ref().is_some_and(is_recent);
        if is_replica_first && let Ok(response) = ask(&replica).await {
            return Ok(response);
        }
        match ask(call.key).await {
            Err(error) if matches!(error.kind, Unavailable | NotFound) && !is_replica_first => {
                let response = ask(&replica).await.map_err(|_| error)?;
                *self.failed_over.lock() = Some((call.key.to_owned(), Instant::now()));
                Ok(response)
            }
            response => response,
        }
    }

    async fn request(&self, call: Call<'_>, signer: &AwsSigner) -> Result<Value, Error> {
        let (target, input) =
            if call.wraps { ("TrentService.Encrypt", "Plaintext") } else { ("TrentService.Decrypt", "CiphertextBlob") };
        let mut body = json!({ "EncryptionContext": {} });
        body[input] = endpoint::to_base64(call.input);
        for (name, value) in call.context {
            body["EncryptionContext"][*name] = json!(value);
        }
        // An alias may point to a newer key by now. The ciphertext names the key that made it.
        if call.wraps || !call.key.contains("alias/") {
            body["KeyId"] = json!(call.key);
        }
        let body = body.to_string().into_bytes();
        let (url, region) = self.locate(call.key, signer.region.as_deref())?;
        let request = http::Request::post(url.as_str())
            .header("content-type", "application/x-amz-json-1.1")
            .header("x-amz-target", target)
            .body(body.clone())
            .map_err(|error| Invalid.because(error))?;
        let headers = signer.sign(request, "kms", &region).await.map_err(|error| no_credentials(&error))?;
        let (status, response) = endpoint::send(self.https.client()?.post(url).headers(headers).body(body)).await?;
        if status == 200 { Ok(response) } else { Err(refusal(status, &response)) }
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

/// The ARN of a multi-Region key's replica in another region. It keeps the account, which a bare key ID would lose.
fn replica_in(key: &str, region: &str) -> Option<String> {
    let ["arn", partition, "kms", own, account, id] = key.split(':').collect::<Vec<_>>()[..] else { return None };
    (id.starts_with("key/mrk-") && own != region).then(|| format!("arn:{partition}:kms:{region}:{account}:{id}"))
}

fn no_credentials(error: &ExternalError) -> Error {
    Unavailable.because(format!("the credentials for AWS KMS are unusable: {error}"))
}

fn refusal(status: u16, response: &Value) -> Error {
    // The protocol allows `NAMESPACE#CODE:URL`.
    let code =
        response["__type"].as_str().and_then(|name| name.split(':').next()?.rsplit('#').next()).unwrap_or_default();
    let message = response["message"].as_str().or(response["Message"].as_str()).unwrap_or("no message");
    let kind = match code {
        "DisabledException" => Disabled,
        "KMSInvalidStateException" if names_unusable_state(message) => Disabled,
        // AWS also returns this for any failure of a custom key store, and while a replica is being created.
        "KMSInvalidStateException" => Unavailable,
        "AccessDeniedException" => Denied,
        "NotFoundException" | "InvalidArnException" => NotFound,
        "InvalidCiphertextException" | "IncorrectKeyException" | "InvalidKeyUsageException" => Invalid,
        // The message of a wrong signature repeats the request's headers, with the session token.
        _ => return Unavailable.because(format!("AWS KMS returned {status} {code}")),
    };
    kind.because(format!("AWS KMS returned {code}: {message}"))
}

/// The response has no field for the key's state, so only its text shows that an operator has retired the key.
fn names_unusable_state(message: &str) -> bool {
    let words = message.replace(' ', "").to_ascii_lowercase();
    ["pendingdeletion", "pendingreplicadeletion", "pendingimport", "isdisabled"]
        .iter()
        .any(|state| words.contains(state))
}
