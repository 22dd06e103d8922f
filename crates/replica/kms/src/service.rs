//! The interface to all back ends. It limits and counts calls, and binds each secret to its context.

use std::fmt;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aws_lc_rs::digest;
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

use crate::aws::Aws;
use crate::call::{Call, Error, ErrorKind, Outcome, TIMEOUT, WRAPPED_LEN_MAX, check_key_name};
use crate::command::Program;
use crate::transit::Transit;

const CALLS_MAX: usize = 16;
const PLAIN_LEN_MAX: usize = 1024;
/// Success, and then each [`ErrorKind`] in its order.
const RESULTS: [&str; 6] = ["ok", "unavailable", "disabled", "denied", "not_found", "invalid"];

/// How to reach a key service. It comes only from a node's own settings, because it names programs, files and hosts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Config {
    /// AWS KMS.
    Aws {
        /// Replaces the regional endpoint.
        url: Option<String>,
        /// Replaces the system's CA certificates.
        ca: Option<PathBuf>,
        /// A credentials file, instead of the environment.
        credentials: Option<PathBuf>,
    },
    /// The transit engine of OpenBao or Vault.
    Transit {
        /// The URL of the mount, such as `https://bao.example:8200/v1/transit`.
        url: String,
        /// Replaces the system's CA certificates.
        ca: Option<PathBuf>,
        /// A file with the token.
        credentials: PathBuf,
    },
    /// A program and its first arguments.
    Command(Vec<String>),
}

/// A client of a key service. It is cheap to clone, and neither caches nor retries.
#[derive(Clone)]
pub struct KeyService(Arc<Shared>, Arc<[String]>);

struct Shared {
    config: Config,
    backend: Backend,
    permits: Arc<Semaphore>,
    results: [AtomicU64; RESULTS.len()],
}

enum Backend {
    Aws(Aws),
    Transit(Transit),
    Command(Program),
}

impl KeyService {
    /// Checks the settings, and sends nothing.
    pub fn new(config: Config) -> Result<Self, Error> {
        let backend = match config.clone() {
            Config::Aws { url, ca, credentials } => Backend::Aws(Aws::new(url.as_deref(), ca.as_deref(), credentials)?),
            Config::Transit { url, ca, credentials } => {
                Backend::Transit(Transit::new(&url, ca.as_deref(), credentials)?)
            }
            Config::Command(words) => Backend::Command(Program::new(&words)?),
        };
        let permits = Arc::new(Semaphore::new(CALLS_MAX));
        Ok(Self(Arc::new(Shared { config, backend, permits, results: Default::default() }), Arc::default()))
    }

    /// Names the keys whose loss the operator has accepted: each is a key of the service, or `KEY@VERSION`.
    #[must_use]
    pub fn with_abandoned(self, keys: Vec<String>) -> Self {
        Self(self.0, keys.into())
    }

    /// Whether the operator has accepted that nothing under this key can be read. Calls are not affected.
    #[must_use]
    pub fn is_abandoned(&self, key: &str, version: Option<u64>) -> bool {
        let versioned = version.map(|version| format!("{key}@{version}"));
        self.1.iter().any(|abandoned| abandoned == key || Some(abandoned) == versioned.as_ref())
    }

    /// `aws`, `transit` or `command`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self.0.backend {
            Backend::Aws(_) => "aws",
            Backend::Transit(_) => "transit",
            Backend::Command(_) => "command",
        }
    }

    /// Encrypts up to 1 KiB under a key of the service. The service may log `context`.
    pub async fn wrap(&self, key: &str, plain: &[u8], context: &[(&str, &str)]) -> Result<Vec<u8>, Error> {
        Ok(self.call(Call { wraps: true, key, input: plain, context }).await?.to_vec())
    }

    /// Decrypts the result of [`KeyService::wrap`], given the same pairs of `context` in any order.
    pub async fn unwrap(
        &self,
        key: &str,
        wrapped: &[u8],
        context: &[(&str, &str)],
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        self.call(Call { wraps: false, key, input: wrapped, context }).await
    }

    /// The ARN of the key behind an AWS alias: the one that has made `wrapped`, or else the one to which the alias points
    /// now. Any other name identifies its key already, and needs no call.
    pub async fn identify(&self, key: &str, wrapped: Option<&[u8]>, context: &[(&str, &str)]) -> Result<String, Error> {
        match &self.0.backend {
            Backend::Aws(aws) if key.contains("alias/") => {
                check_key_name(key)?;
                let call = Call { wraps: wrapped.is_none(), key, input: wrapped.unwrap_or(&[0]), context };
                self.limited(Box::pin(aws.identify(call))).await
            }
            _ => Ok(key.to_owned()),
        }
    }

    /// The calls so far, by result.
    #[must_use]
    pub fn results(&self) -> Vec<(&'static str, u64)> {
        RESULTS.into_iter().zip(self.0.results.iter().map(|count| count.load(Ordering::Relaxed))).collect()
    }

    fn call<'a>(&'a self, call: Call<'a>) -> Pin<Box<dyn Future<Output = Outcome> + Send + 'a>> {
        Box::pin(async move {
            check_key_name(call.key)?;
            self.limited(self.bind(call)).await
        })
    }

    async fn limited<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let outcome = tokio::time::timeout(TIMEOUT, call).await.unwrap_or_else(|_| {
            Err(ErrorKind::Unavailable.because(format!("the key service did not respond within {TIMEOUT:?}")))
        });
        let result = outcome.as_ref().map_or_else(|error| 1 + error.kind as usize, |_| 0);
        self.0.results[result].fetch_add(1, Ordering::Relaxed);
        outcome
    }

    /// A digest travels inside the wrapped secret, because only AWS is certain to check a context or to authenticate.
    async fn bind(&self, call: Call<'_>) -> Outcome {
        if !call.wraps {
            let bound = self.send(call).await?;
            return match bound.split_last_chunk::<32>() {
                Some((plain, found)) if binding(plain, call.context).as_ref() == found.as_slice() => {
                    Ok(Zeroizing::new(plain.to_vec()))
                }
                _ => Err(ErrorKind::Invalid.because("the key service returned another secret than was wrapped")),
            };
        }
        if call.input.len() > PLAIN_LEN_MAX {
            return Err(ErrorKind::Invalid.because("the secret to wrap is longer than 1 KiB"));
        }
        let bound = Zeroizing::new([call.input, binding(call.input, call.context).as_ref()].concat());
        let wrapped = self.send(Call { input: &bound, ..call }).await?;
        if !(bound.len()..=WRAPPED_LEN_MAX).contains(&wrapped.len())
            || wrapped.windows(bound.len()).any(|part| part == bound.as_slice())
        {
            return Err(ErrorKind::Invalid.because("the key service did not return an encrypted secret of up to 8 KiB"));
        }
        Ok(wrapped)
    }

    async fn send(&self, call: Call<'_>) -> Outcome {
        let permit = self.0.permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        match &self.0.backend {
            Backend::Aws(aws) => aws.send(call).await,
            Backend::Transit(transit) => transit.send(call).await,
            Backend::Command(program) => program.send(call, permit).await,
        }
    }
}

fn binding(plain: &[u8], context: &[(&str, &str)]) -> digest::Digest {
    let (mut pairs, mut hash) = (context.to_vec(), digest::Context::new(&digest::SHA256));
    pairs.sort_unstable();
    hash.update(b"entangle/wrapped-secret/v1\n");
    for part in pairs.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]).chain([plain]) {
        hash.update(&(part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finish()
}

impl fmt::Debug for KeyService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())
    }
}

impl PartialEq for KeyService {
    fn eq(&self, other: &Self) -> bool {
        self.0.config == other.0.config && self.1 == other.1
    }
}

impl Eq for KeyService {}
