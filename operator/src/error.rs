//! Why a reconciliation failed. The messages appear in conditions and events.

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the API server refused a request: {0}")]
    Kubernetes(Box<kube::Error>),
    #[error("{0}")]
    Store(#[from] client::Error),
    #[error("no member is ready; check the pods and their logs")]
    NoMember,
    #[error("the EntangleCluster {0} does not exist in this namespace; create it")]
    NoCluster(String),
    #[error("the Secret {0} does not exist; create it, or restore it from a copy")]
    NoSecret(String),
    #[error("the Secret {secret} has no text under the key {key}; add it")]
    NoKey { secret: String, key: &'static str },
    #[error("the {kind} {name} exists and was not created by the operator; delete it, or rename this resource")]
    Foreign { kind: String, name: String },
    #[error("the store has a vault {0} with another URL, region or endpoint; give the new vault a new name")]
    OtherVault(String),
    #[error("the store does not report the field `{0}`; run release 0.2.0 or later")]
    MissingField(&'static str),
    #[error("unexpected JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("{0}")]
    Address(#[from] client::EndpointError),
    #[error("{0}")]
    Io(#[from] std::io::Error),
}

impl Error {
    /// Whether the store refused a request with this error code.
    pub fn is_refusal(&self, code: &str) -> bool {
        matches!(self, Self::Store(client::Error::Refused(refused)) if refused.code == code)
    }
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        Self::Kubernetes(Box::new(error))
    }
}
