//! Turns a vault's URL, endpoint and credentials into a client.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{BackoffConfig, ClientConfigKey, ObjectStore, RetryConfig};

use super::progress::Connector;
use super::{DIRECTORY_THREADS_MAX, External, ExternalError, Settings, describe};

/// Throttling and server errors are retried with exponential back-off. Few retries, because another vault can step in.
pub(super) const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig { init_backoff: Duration::from_millis(100), max_backoff: Duration::from_secs(2), base: 2.0 },
    max_retries: 4,
    retry_timeout: Duration::from_secs(15),
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Provider {
    S3,
    Gcs,
    Azure,
}

/// A vault's URL and endpoint, checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Location(Target);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Target {
    Directory(PathBuf),
    Cloud { provider: Provider, bucket: String, prefix: String, endpoint: Option<String> },
}

impl Location {
    /// Checks a URL and an endpoint without contacting either.
    pub fn parse(url: &str, endpoint: Option<&str>) -> Result<Self, ExternalError> {
        let path = url.strip_prefix("file://").unwrap_or(url);
        if path.starts_with('/') {
            return match endpoint {
                None => Ok(Self(Target::Directory(path.into()))),
                Some(_) => Err(config("a directory has no endpoint")),
            };
        }
        let (provider, rest) = match url.split_once("://") {
            Some(("s3", rest)) => (Provider::S3, rest),
            Some(("gs", rest)) => (Provider::Gcs, rest),
            Some(("az", rest)) => (Provider::Azure, rest),
            _ => {
                return Err(config(
                    "the URL must be s3://BUCKET, gs://BUCKET, az://CONTAINER or an absolute directory",
                ));
            }
        };
        // Both are stored in the catalog, so neither may carry a password or a token.
        if endpoint
            .into_iter()
            .chain([url])
            .any(|text| text.contains(['@', '?', '#']) || text.contains(char::is_whitespace))
        {
            return Err(config("a URL may not hold credentials, a query or spaces"));
        }
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() || !bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte)) {
            return Err(config("the URL names no valid bucket"));
        }
        Path::parse(prefix).map_err(|_| config("the prefix in the URL is not a valid path"))?;
        let host =
            |endpoint: &str| endpoint.strip_prefix("https://").or(endpoint.strip_prefix("http://")).map(str::len);
        if endpoint.is_some_and(|endpoint| host(endpoint).unwrap_or(0) == 0 || endpoint.parse::<http::Uri>().is_err()) {
            return Err(config("the endpoint must be a URL that begins with https:// or http://"));
        }
        let endpoint = endpoint.map(|endpoint| endpoint.trim_end_matches('/').to_owned());
        Ok(Self(Target::Cloud { provider, bucket: bucket.to_owned(), prefix: prefix.to_owned(), endpoint }))
    }

    /// Fails if the credentials file names another service than this location, which is where requests go.
    pub fn check_endpoint(&self, settings: &Settings) -> Result<(), ExternalError> {
        let Target::Cloud { endpoint, .. } = &self.0 else { return Ok(()) };
        let endpoint = endpoint.as_deref();
        let wants_emulator =
            endpoint.is_none() && settings.in_file("use_emulator").is_some_and(|value| value != "false");
        if !wants_emulator && settings.endpoint().is_none_or(|named| Some(named) == endpoint) {
            return Ok(());
        }
        // The file's value is not shown, because it may carry a token.
        Err(config(format!(
            "its credentials file names another endpoint than {}; remove that line, or name the same endpoint in both places",
            endpoint.unwrap_or("the provider's default")
        )))
    }

    /// Builds a client for a folder below this location. A backup repository has no folder. Blocks while it loads
    /// certificates; sends nothing.
    pub fn connect(&self, folder: &str, settings: &Settings) -> Result<External, ExternalError> {
        let secrets = settings.secrets();
        let (store, prefix, directory) = match &self.0 {
            Target::Directory(root) => {
                let opened = LocalFileSystem::new_with_prefix(root);
                let store = opened.map_err(|_| config(format!("the directory {} does not exist", root.display())))?;
                (Arc::new(store.with_fsync(true)) as Arc<dyn ObjectStore>, "", Some(Arc::new(root.clone())))
            }
            Target::Cloud { provider, bucket, prefix, endpoint } => {
                let built = cloud(*provider, bucket, endpoint.as_deref(), settings, folder.is_empty())?;
                (built.map_err(|error| config(describe(&error, &secrets)))?, prefix.as_str(), None)
            }
        };
        let prefix = Path::parse(prefix).map_err(|_| config("the prefix in the URL is not a valid path"))?;
        let folder = prefix.parts().chain(Path::from(folder).parts()).collect();
        let threads = Arc::new(tokio::sync::Semaphore::new(DIRECTORY_THREADS_MAX));
        Ok(External { store, folder, directory, threads, secrets })
    }
}

fn cloud(
    provider: Provider,
    bucket: &str,
    endpoint: Option<&str>,
    settings: &Settings,
    is_repository: bool,
) -> Result<object_store::Result<Arc<dyn ObjectStore>>, ExternalError> {
    let is_http = endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"));
    if is_http && !endpoint.is_some_and(is_loopback) && !settings.allows_http() {
        return Err(config(
            "http:// works only on loopback; use https://, or set ALLOW_HTTP=true in its credentials file",
        ));
    }
    let allow_http = is_http.to_string();
    Ok(match provider {
        Provider::S3 => {
            let mut builder = AmazonS3Builder::new().with_retry(RETRY);
            // Backups are often protected by Object Lock, and S3 then refuses an upload without a checksum.
            let mut checksum = is_repository.then_some("sha256");
            for (key, value) in settings.known("aws_")? {
                match key {
                    AmazonS3ConfigKey::Endpoint | AmazonS3ConfigKey::S3Endpoint => {}
                    AmazonS3ConfigKey::Checksum => checksum = Some(value).filter(|value| *value != "none"),
                    _ => builder = builder.with_config(key, value),
                }
            }
            if builder.get_config_value(&AmazonS3ConfigKey::SkipSignature).is_none_or(|skips| skips == "false") {
                check_aws_source(&builder, settings)?;
            }
            if let Some(checksum) = checksum {
                builder = builder.with_config(AmazonS3ConfigKey::Checksum, checksum);
            }
            if let Some(endpoint) = endpoint {
                builder = builder.with_endpoint(endpoint);
            }
            let builder = builder.with_config(AmazonS3ConfigKey::Client(ClientConfigKey::AllowHttp), allow_http);
            builder.with_http_connector(Connector).with_bucket_name(bucket).build().map(|store| Arc::new(store) as _)
        }
        Provider::Gcs => {
            let mut builder = GoogleCloudStorageBuilder::new().with_retry(RETRY);
            for (key, value) in settings.known("google_")? {
                if key != GoogleConfigKey::BaseUrl {
                    builder = builder.with_config(key, value);
                }
            }
            if let Some(endpoint) = endpoint {
                builder = builder.with_config(GoogleConfigKey::BaseUrl, endpoint);
            }
            let builder = builder.with_config(GoogleConfigKey::Client(ClientConfigKey::AllowHttp), allow_http);
            builder.with_http_connector(Connector).with_bucket_name(bucket).build().map(|store| Arc::new(store) as _)
        }
        Provider::Azure => {
            let mut builder = MicrosoftAzureBuilder::new().with_retry(RETRY);
            for (key, value) in settings.known("azure_")? {
                if !matches!(key, AzureConfigKey::Endpoint | AzureConfigKey::UseEmulator) {
                    builder = builder.with_config(key, value);
                }
            }
            if let Some(endpoint) = endpoint {
                builder = builder.with_endpoint(endpoint.to_owned());
            }
            let builder = builder.with_config(AzureConfigKey::Client(ClientConfigKey::AllowHttp), allow_http);
            builder.with_http_connector(Connector).with_container_name(bucket).build().map(|store| Arc::new(store) as _)
        }
    })
}

/// Fails if the client would ask the instance metadata service although that is disabled. The library ignores that variable.
pub(super) fn check_aws_source(builder: &AmazonS3Builder, settings: &Settings) -> Result<(), ExternalError> {
    use AmazonS3ConfigKey as Setting;
    let has = |keys: &[Setting]| keys.iter().all(|key| builder.get_config_value(key).is_some());
    let has_source = has(&[Setting::AccessKeyId])
        || has(&[Setting::WebIdentityTokenFile, Setting::RoleArn])
        || has(&[Setting::ContainerCredentialsRelativeUri])
        || has(&[Setting::ContainerCredentialsFullUri, Setting::ContainerAuthorizationTokenFile]);
    if !has_source && settings.is_metadata_disabled {
        return Err(config("there are no AWS credentials, and AWS_EC2_METADATA_DISABLED rules out the instance role"));
    }
    Ok(())
}

fn is_loopback(endpoint: &str) -> bool {
    let Ok(uri) = endpoint.parse::<http::Uri>() else { return false };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn config(reason: impl Into<String>) -> ExternalError {
    ExternalError::Config(reason.into())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_checked_and_carry_no_credentials() {
        for url in ["s3://b", "gs://b/p/q", "az://c/", "/mnt/v", concat!("file:", "///mnt/v")] {
            assert!(Location::parse(url, None).is_ok(), "{url}");
        }
        for url in ["", "mnt/v", "ftp://b", "s3://", "s3://key:secret@b", "az://c?sig=x", "s3://b/../c"] {
            assert!(Location::parse(url, None).is_err(), "{url}");
        }
        for endpoint in ["localhost:9000", "http://", "https://u:p@localhost", "http://[", "https://localhost/?sig=x"] {
            assert!(Location::parse("s3://b", Some(endpoint)).is_err(), "{endpoint}");
        }
    }

    #[test]
    fn loopback_is_recognised_by_the_whole_host() {
        assert!(["http://127.0.0.1:1/x", "http://localhost", "http://[::1]:9"].into_iter().all(is_loopback));
        assert!(!["http://127.0.0.1.invalid", "http://localhost.invalid:1"].into_iter().any(is_loopback));
    }
}
