//! The credentials with which load is signed. The signer is [`client::Signer`].

use std::fmt;

use client::{Credentials, Signer};
pub use client::{EncodedRequest as Request, Payload};

/// An access key, and the region that its signatures name.
#[derive(Clone, PartialEq, Eq)]
pub struct Identity {
    /// The access key ID.
    pub access_key: String,
    /// Its secret.
    pub secret_key: String,
    /// The session token of temporary credentials.
    pub session: Option<String>,
    /// The region that signatures name.
    pub region: String,
}

impl Identity {
    /// A permanent access key in the default region.
    #[must_use]
    pub fn new(access_key: &str, secret_key: &str) -> Self {
        let (access_key, secret_key) = (access_key.to_owned(), secret_key.to_owned());
        Self { access_key, secret_key, session: None, region: "us-east-1".to_owned() }
    }

    pub(crate) fn signer(&self) -> Signer {
        let mut credentials = Credentials::new(&self.access_key, &self.secret_key);
        if let Some(token) = &self.session {
            credentials = credentials.with_session_token(token);
        }
        Signer::new(credentials, &self.region)
    }
}

/// Leaves out the secret and the session token.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("access_key", &self.access_key).finish_non_exhaustive()
    }
}
