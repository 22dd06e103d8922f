//! Credentials and client options of a cloud store, from a credentials file and from the environment.

use std::sync::Arc;

use files::credentials::CredentialsFile;

use super::ExternalError;

/// Settings that choose an identity, without their provider's prefix.
const CREDENTIALS: [&str; 25] = [
    "access_key_id",
    "secret_access_key",
    "session_token",
    "token",
    "web_identity_token_file",
    "container_credentials_relative_uri",
    "container_credentials_full_uri",
    "metadata_endpoint",
    "service_account",
    "service_account_path",
    "service_account_key",
    "application_credentials",
    "bearer_token",
    "account_key",
    "access_key",
    "master_key",
    "client_secret",
    "sas_key",
    "sas_token",
    "federated_token_file",
    "msi_endpoint",
    "identity_endpoint",
    "fabric_session_token",
    "use_azure_cli",
    "skip_signature",
];

/// Settings that name the service's address, without their provider's prefix. The first takes precedence, as in the AWS CLI.
const ENDPOINTS: [&str; 4] = ["endpoint_url_s3", "endpoint_url", "endpoint", "base_url"];

/// What AWS tools write beside a key, and no client has to obey.
const IGNORED: [&str; 7] = [
    "aws_credential_expiration",
    "aws_session_expiration",
    "x_security_token_expires",
    "expiration",
    "aws_account_id",
    "output",
    "cli_pager",
];

const METADATA_DISABLED: &str = "AWS_EC2_METADATA_DISABLED";

type Pairs = Vec<(String, String)>;

/// Credentials and client options, under the names of the provider's environment variables. Never printed.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Settings {
    /// Unknown names, and those of other providers, are ignored.
    environment: Pairs,
    /// These win over the environment. An unknown name is a mistake.
    file: Pairs,
    /// Whether the instance metadata service must not be asked for credentials.
    pub(super) is_metadata_disabled: bool,
}

impl Settings {
    /// The providers' variables in the environment. Endpoints are left out: `AWS_ENDPOINT_URL` often points at Entangle
    /// itself, and all members must use the endpoint in the catalog.
    #[must_use]
    pub fn from_environment() -> Self {
        let text =
            std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let is_used = |name: &str| {
            ["AWS_", "GOOGLE_", "AZURE_"].iter().any(|prefix| name.starts_with(prefix)) || name == "IDENTITY_ENDPOINT"
        };
        let pairs = text.filter(|(name, _)| is_used(name)).map(|(name, value)| (name.to_ascii_lowercase(), value));
        let is_metadata_disabled = std::env::var(METADATA_DISABLED).is_ok_and(|set| set.eq_ignore_ascii_case("true"));
        Self { environment: pairs.collect(), file: Vec::new(), is_metadata_disabled }
    }

    /// Parses a [`CredentialsFile`], and takes its profile `default` or its only one. A file that names
    /// credentials replaces the environment, so that two identities are never mixed. Any other file adds to it.
    pub fn parse(text: &str) -> Result<Self, ExternalError> {
        Self::from_environment().with_file(text)
    }

    /// Lifts the limit of 30 s on a whole request, for callers that time out on stalls ([`super::Progress`]).
    #[must_use]
    pub fn without_request_timeout(mut self) -> Self {
        let defaults = ["aws_", "google_", "azure_"].map(|prefix| (format!("{prefix}timeout"), "1day".to_owned()));
        self.environment.splice(..0, defaults);
        self
    }

    /// The address of the service, if the file names one.
    #[must_use]
    pub fn endpoint(&self) -> Option<&str> {
        ENDPOINTS.iter().find_map(|name| self.in_file(name)).map(|endpoint| endpoint.trim_end_matches('/'))
    }

    /// The value that the file gives a setting, which is named without its provider's prefix.
    pub(super) fn in_file(&self, setting: &str) -> Option<&str> {
        let found = self.file.iter().rfind(|(name, _)| without_provider(name) == setting);
        found.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }

    fn with_file(mut self, text: &str) -> Result<Self, ExternalError> {
        let file = CredentialsFile::parse(text).map_err(|error| ExternalError::Config(error.to_string()))?;
        let profile = file.profile(None);
        if profile.is_none() && !file.profiles().is_empty() {
            return Err(ExternalError::Config("the file has several profiles, and none is `default`".to_owned()));
        }
        for (name, value) in profile.iter().flat_map(|profile| profile.settings()) {
            if name.eq_ignore_ascii_case(METADATA_DISABLED) {
                self.is_metadata_disabled |= value.eq_ignore_ascii_case("true");
            } else if !IGNORED.contains(&name) {
                self.file.push((name.to_owned(), value.to_owned()));
            }
        }
        if self.file.iter().any(|(name, value)| CREDENTIALS.contains(&without_provider(name)) && value != "false") {
            self.environment.clear();
        }
        // The client prefers `AWS_REGION` to `AWS_DEFAULT_REGION`, wherever each comes from.
        if self.file.iter().any(|(name, _)| name.ends_with("region")) {
            self.environment.retain(|(name, _)| !name.ends_with("region"));
        }
        Ok(self)
    }

    /// The settings of one provider. A later one overrides an earlier one.
    pub(super) fn known<K: std::str::FromStr>(&self, prefix: &str) -> Result<Vec<(K, &str)>, ExternalError> {
        let own = self.environment.iter().filter(|(name, _)| name.starts_with(prefix) || name == "identity_endpoint");
        let mut known: Vec<_> = own.filter_map(|(name, value)| Some((name.parse().ok()?, value.as_str()))).collect();
        for (number, (name, value)) in (1..).zip(&self.file) {
            // The name is not shown: a key pasted on a line of its own may end in `=`.
            let unknown = format!("setting {number} of its credentials file is unknown to this provider");
            known.push((name.parse().map_err(|_| ExternalError::Config(unknown))?, value.as_str()));
        }
        Ok(known)
    }

    pub(super) fn allows_http(&self) -> bool {
        let is_refused = self.file.iter().any(|(name, value)| name.ends_with("allow_http") && value != "true");
        !is_refused && self.pairs().any(|(name, value)| name.ends_with("allow_http") && value == "true")
    }

    pub(super) fn secrets(&self) -> Arc<[String]> {
        let is_secret = |name: &str| ["key", "secret", "token"].iter().any(|word| name.contains(word));
        let secrets = self.pairs().filter(|(name, value)| is_secret(name) && value.len() >= 6);
        secrets.map(|(_, value)| value.clone()).collect()
    }

    fn pairs(&self) -> impl Iterator<Item = &(String, String)> {
        self.environment.iter().chain(&self.file)
    }
}

fn without_provider(name: &str) -> &str {
    let mut prefixes = ["aws_", "google_", "azure_storage_", "azure_"].into_iter();
    prefixes.find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(name)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
    use object_store::azure::AzureConfigKey;

    use super::*;

    fn in_pod(file: &str) -> Settings {
        let environment = [
            ("aws_role_arn", "role"),
            ("aws_web_identity_token_file", "/token"),
            ("aws_region", "eu-west-1"),
            ("azure_federated_token_file", "/token"),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        Settings { environment, ..Settings::default() }.with_file(file).unwrap()
    }

    fn s3_value(settings: &Settings, key: AmazonS3ConfigKey) -> Option<String> {
        let known = settings.known("aws_").unwrap().into_iter();
        known
            .fold(AmazonS3Builder::new(), |builder, (key, value)| builder.with_config(key, value))
            .get_config_value(&key)
    }

    #[test]
    fn a_file_without_credentials_adds_to_the_environment() {
        for file in ["AWS_REGION=us-west-2", "AWS_DEFAULT_REGION=us-west-2\nAWS_SKIP_SIGNATURE=false"] {
            assert_eq!(s3_value(&in_pod(file), AmazonS3ConfigKey::Region).unwrap(), "us-west-2");
            assert_eq!(s3_value(&in_pod(file), AmazonS3ConfigKey::WebIdentityTokenFile).unwrap(), "/token");
        }
        let azure = in_pod("AZURE_STORAGE_ACCOUNT_NAME=acme");
        let expected = [(AzureConfigKey::FederatedTokenFile, "/token"), (AzureConfigKey::AccountName, "acme")];
        assert_eq!(azure.known::<AzureConfigKey>("azure_").unwrap(), expected);
    }

    #[test]
    fn a_file_with_credentials_replaces_the_environment() {
        for file in
            ["AWS_ACCESS_KEY_ID=id", "access_key_id=id", "AZURE_STORAGE_SAS_TOKEN=x", "GOOGLE_SERVICE_ACCOUNT=/x"]
        {
            assert!(in_pod(file).environment.is_empty(), "{file}");
        }
    }

    #[test]
    fn what_aws_tools_write_beside_a_key_is_ignored() {
        for file in [
            "export AWS_SESSION_TOKEN=t\nexport AWS_CREDENTIAL_EXPIRATION=2099-01-01T00:00:00+00:00\n",
            "[other]\naws_session_token = o\n[default]\naws_security_token = t # new\noutput = json\n",
        ] {
            assert_eq!(s3_value(&in_pod(file), AmazonS3ConfigKey::Token).unwrap(), "t");
        }
        assert!(Settings::default().with_file("[a]\nregion = x\n[b]\nregion = y\n").is_err());
    }

    #[test]
    fn a_store_without_credentials_does_not_ask_a_disabled_metadata_service() {
        let location = crate::external::Location::parse("s3://bucket", Some("http://127.0.0.1:9")).unwrap();
        let connect = |more: &str| {
            let text = format!("{METADATA_DISABLED}=true\nAWS_METADATA_ENDPOINT=http://127.0.0.1:9\n{more}");
            location.connect("", &Settings::default().with_file(&text).unwrap()).map(drop)
        };
        assert!(connect("").unwrap_err().to_string().contains(METADATA_DISABLED));
        connect("AWS_SKIP_SIGNATURE=true").unwrap();
        connect("AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret").unwrap();
    }

    #[test]
    fn a_credentials_file_may_come_from_any_editor() {
        let settings = Settings::default()
            .with_file("\u{feff}# a\r\nexport AWS_ACCESS_KEY_ID = \"id\"\r\nAWS_SECRET_ACCESS_KEY=a=b\r\n");
        let settings = settings.unwrap();
        let known = settings.known::<AmazonS3ConfigKey>("aws_").unwrap();
        assert_eq!(known, [(AmazonS3ConfigKey::AccessKeyId, "id"), (AmazonS3ConfigKey::SecretAccessKey, "a=b")]);
        let refused =
            Settings::default().with_file("c2VjcmV0=").unwrap().known::<AmazonS3ConfigKey>("aws_").unwrap_err();
        assert!(!refused.to_string().to_lowercase().contains("c2vj"), "{refused}");
        assert!(Settings::default().with_file("nonsense").is_err());
    }
}
