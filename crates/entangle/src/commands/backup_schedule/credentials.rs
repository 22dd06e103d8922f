//! Which of a provider's settings the cluster stores for its repository.

use files::credentials::CredentialsFile;

use crate::exit::Failure;
use crate::settings::Environment;

/// For each provider: its scheme, the variables that hold a secret, and those that go with them.
const VARIABLES: [(&str, &[&str], &[&str]); 3] = [
    (
        "s3://",
        &["AWS_SECRET_ACCESS_KEY"],
        &["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN", "AWS_DEFAULT_REGION", "AWS_REGION"],
    ),
    ("gs://", &["GOOGLE_SERVICE_ACCOUNT_KEY"], &[]),
    (
        "az://",
        &["AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_SAS_TOKEN", "AZURE_CLIENT_SECRET"],
        &["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_CLIENT_ID", "AZURE_TENANT_ID"],
    ),
];

/// The settings that hold a value, without their provider's prefix. Others name a file, a program or a service that issues
/// credentials. Those differ between hosts, are missing from a kit, and would let an administrator send a member's files away.
#[rustfmt::skip]
const STORED: &[&str] = &[
    "access_key_id", "secret_access_key", "session_token", "token", "service_account_key", "bearer_token", "account_name",
    "account_key", "access_key", "master_key", "sas_key", "sas_token", "client_id", "client_secret", "tenant_id",
    "region", "default_region", "endpoint", "endpoint_url", "endpoint_url_s3", "base_url", "allow_http", "checksum_algorithm",
    "virtual_hosted_style_request", "unsigned_payload", "request_payer", "server_side_encryption", "sse_kms_key_id",
    "sse_bucket_key_enabled", "timeout", "connect_timeout", "ec2_metadata_disabled",
    // AWS tools write these beside a key, and the client ignores them.
    "credential_expiration", "session_expiration", "x_security_token_expires", "expiration", "account_id", "output", "cli_pager",
];

/// The variables of a repository's provider as a credentials file; `None` unless one of them holds a secret.
pub(crate) fn credentials_from(to: &str, environment: &Environment) -> Option<String> {
    let (_, secrets, others) = VARIABLES.into_iter().find(|(scheme, ..)| to.starts_with(*scheme))?;
    let value = |name: &str| {
        // `Environment` has only the variables that commands read themselves.
        let found =
            if name.starts_with("AWS_") { environment.get(name).map(str::to_owned) } else { std::env::var(name).ok() };
        found.filter(|value| !value.is_empty())
    };
    let line = |name: &&str| Some(format!("{name}='{}'\n", value(name)?.replace(['\r', '\n'], " ").trim()));
    secrets.iter().any(|name| value(name).is_some()).then(|| secrets.iter().chain(others).filter_map(line).collect())
}

/// Refuses a setting that is not [`STORED`]. The repository's client reports a text that is no credentials file.
pub(super) fn check(text: Option<&str>) -> Result<(), Failure> {
    let file = CredentialsFile::parse(text.unwrap_or_default()).unwrap_or_default();
    let is_stored = |name: &str| {
        let mut prefixes = ["aws_", "google_", "azure_storage_", "azure_"].into_iter();
        STORED.contains(&prefixes.find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(name))
    };
    let mut settings = file.profile(None).into_iter().flat_map(|profile| profile.settings());
    // The name is not shown, because a key that was pasted on a line of its own may end in `=`.
    settings.position(|(name, _)| !is_stored(name)).map_or(Ok(()), |at| {
        Err(Failure::usage(format!(
            "the cluster cannot use setting {} of the credentials; give it the keys themselves, and put settings that name \
             files or other services into each member's environment",
            at + 1
        )))
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use files::credentials::SECRET_KEY;

    use super::*;

    #[test]
    fn variables_become_credentials_only_with_a_secret_of_the_provider() {
        let environment = |pairs: &[(&str, &str)]| {
            Environment::new(pairs.iter().map(|(name, value)| (name.into(), value.into()))).unwrap()
        };
        let whole = environment(&[("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "a #b+/=")]);
        let file = CredentialsFile::parse(&credentials_from("s3://bucket", &whole).unwrap()).unwrap();
        assert_eq!(file.profile(None).unwrap().get(SECRET_KEY), Some("a #b+/="));
        assert_eq!(credentials_from("/backups", &whole), None);
        assert_eq!(credentials_from("s3://bucket", &environment(&[("AWS_REGION", "eu-west-1")])), None);
    }

    #[test]
    fn only_settings_that_hold_values_are_stored() {
        for text in ["", "aws_access_key_id=a\nAWS_REGION=b\nALLOW_HTTP=true", "AZURE_STORAGE_SAS_TOKEN=a"] {
            assert_eq!(check(Some(text)), Ok(()), "{text}");
        }
        for text in ["GOOGLE_APPLICATION_CREDENTIALS=/key.json", "[default]\nweb_identity_token_file=/token"] {
            assert!(check(Some(text)).unwrap_err().sentence.contains("setting 1 of"), "{text}");
        }
    }
}
