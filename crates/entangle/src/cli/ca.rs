//! The flags of `entangle ca`.

use std::path::PathBuf;

use clap::Args;
use frontend::Fingerprint;

/// `entangle ca`
#[derive(Args, Debug)]
pub(crate) struct CaArgs {
    /// URL of a member's S3 port [env: ENTANGLE_ENDPOINT, AWS_ENDPOINT_URL] [default: this host's node, or the
    /// saved connection]
    #[arg(long, value_name = "URL")]
    pub(crate) endpoint: Option<String>,
    /// Trust the endpoint only if its CA has this fingerprint [default: an unknown CA is shown at a terminal]
    #[arg(long, value_name = "SHA256")]
    pub(crate) fingerprint: Option<Fingerprint>,
    /// Keys directory of a node on this host, whose CA is trusted [default: entangle-data-keys]
    #[arg(long, value_name = "DIR", conflicts_with = "fingerprint")]
    pub(crate) keys: Option<PathBuf>,
    /// CA certificate (PEM) that verifies the endpoint, such as a load balancer [env: ENTANGLE_CA, AWS_CA_BUNDLE]
    #[arg(long, value_name = "FILE", conflicts_with = "fingerprint")]
    pub(crate) ca: Option<PathBuf>,
    /// Print the CA that the last `cluster rotate-keys` has made available, instead of the one in use
    #[arg(long)]
    pub(crate) newest: bool,
}
