//! The flags of `entangle login` and `entangle logout`.

use std::path::PathBuf;

use clap::Args;
use frontend::Fingerprint;

/// `entangle login`
#[derive(Args, Debug)]
pub(crate) struct LoginArgs {
    /// URL of the S3 port of a member, a gateway or a load balancer
    pub(crate) url: String,
    /// Access key id [env: ENTANGLE_ACCESS_KEY, AWS_ACCESS_KEY_ID] [default: asked for at a terminal]
    #[arg(long, value_name = "ID")]
    pub(crate) access_key: Option<String>,
    /// Read the secret from this file, or `-` for standard input [env: ENTANGLE_SECRET_KEY, AWS_SECRET_ACCESS_KEY]
    /// [default: standard input, without echo at a terminal]
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_file: Option<PathBuf>,
    /// Take the key from the credentials file in this keys directory
    #[arg(long, value_name = "DIR", conflicts_with_all = ["access_key", "secret_file"])]
    pub(crate) keys: Option<PathBuf>,
    /// CA certificate (PEM) to trust for HTTPS instead of the system's; a copy is saved [env: ENTANGLE_CA]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Fetch and save the endpoint's CA if it has this fingerprint, which `entangle ca` prints on a member's host
    /// [default: an unknown CA is shown at a terminal]
    #[arg(long, value_name = "SHA256", conflicts_with = "ca")]
    pub(crate) fingerprint: Option<Fingerprint>,
}

/// `entangle logout`
#[derive(Args, Debug)]
pub(crate) struct LogoutArgs {
    /// The connection to forget [default: that of the last login]
    pub(crate) url: Option<String>,
}
