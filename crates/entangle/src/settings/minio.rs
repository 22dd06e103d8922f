//! Says what replaces the `MINIO_*` variables that remain when only the image or the binary of a deployment is changed.

use super::Environment;

/// The start of a name after `MINIO_`, and the advice for it. The first match counts.
const REPLACEMENTS: &[(&[&str], &str)] = &[
    (&["ROOT_USER_FILE", "ACCESS_KEY_FILE"], "set ENTANGLE_ACCESS_KEY_FILE"),
    (&["ROOT_PASSWORD_FILE", "SECRET_KEY_FILE"], "set ENTANGLE_SECRET_KEY_FILE"),
    (&["ROOT_USER", "ACCESS_KEY"], "set ENTANGLE_ACCESS_KEY"),
    (&["ROOT_PASSWORD", "SECRET_KEY"], "set ENTANGLE_SECRET_KEY"),
    (&["VOLUMES", "DATA_DIR"], "set ENTANGLE_DATA to an empty directory, and ENTANGLE_DISKS for more disks"),
    (&["ADDRESS", "API_PORT_NUMBER"], "set ENTANGLE_S3"),
    (&["CONSOLE_"], "set ENTANGLE_ADMIN, whose port serves the console"),
    (&["SERVER_URL", "BROWSER_REDIRECT"], "behind a proxy, set ENTANGLE_S3_TRUSTED_PROXIES"),
    (&["BROWSER"], "set ENTANGLE_ADMIN_CONSOLE"),
    (&["REGION", "SITE_REGION"], "set ENTANGLE_REGION"),
    (&["DOMAIN"], "set ENTANGLE_S3_DOMAINS"),
    (&["DEFAULT_BUCKETS"], "set ENTANGLE_BUCKETS"),
    (&["API_CORS_ALLOW_ORIGIN"], "set ENTANGLE_S3_CORS_ORIGINS"),
    (&["CONFIG_ENV_FILE", "OPTS"], "put the settings in a TOML file, and set ENTANGLE_CONFIG"),
    (&["AUDIT_"], "set ENTANGLE_S3_ACCESS_LOG"),
    (&["PROMETHEUS_"], "the port of ENTANGLE_ADMIN serves /metrics"),
    (&["NOTIFY_"], "add webhooks and NATS servers with `entangle target`"),
    (
        &["IDENTITY_"],
        "trust an OpenID Connect issuer with `entangle roles`; for the console, set ENTANGLE_ADMIN_OIDC_ISSUER",
    ),
    (&["STORAGE_CLASS_", "ERASURE_"], "choose an erasure code with `entangle bucket placement`"),
    (&["KMS_"], "use PutBucketEncryption: AES256 needs no KMS, and docs/encryption.md#sse-kms covers aws:kms"),
];

/// Logs a warning for each variable. Values may be secrets, and are never read.
pub(crate) fn warn_of_variables(environment: &Environment) {
    for name in environment.minio_variables() {
        let rest = name.trim_start_matches("MINIO_");
        let found = REPLACEMENTS.iter().find(|(starts, _)| starts.iter().any(|start| rest.starts_with(start)));
        let advice = found.map_or("Entangle has no such setting; see `entangle serve --help`", |(_, advice)| advice);
        tracing::warn!("{} is ignored: {advice}", name.escape_debug());
    }
}
