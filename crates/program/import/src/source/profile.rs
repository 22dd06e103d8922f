//! Reads the source's key from an AWS credentials file.

use std::io;
use std::path::PathBuf;

use client::Credentials;
use files::credentials::{ACCESS_KEY, CredentialsFile, Malformed, SECRET_KEY, SESSION_TOKEN};

/// A profile in an AWS credentials file.
#[derive(Clone, Debug)]
pub struct Profile {
    /// The file.
    pub path: PathBuf,
    /// Without a name, the profile is `default`, or the only one in the file.
    pub name: Option<String>,
}

/// Why a profile gives no key. No message quotes the file, which holds secrets.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    /// The file cannot be read.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// Other users may read the file.
    #[error("it is readable by other users; run chmod 600 on it")]
    NotPrivate,
    /// The file has another format.
    #[error("it is not an AWS credentials file: {0}")]
    Malformed(#[from] Malformed),
    /// The file lacks the profile.
    #[error("it has no profile {0:?}; choose one with --source-profile")]
    NoSuchProfile(String),
    /// The profile lacks a key.
    #[error(
        "the profile has no aws_access_key_id and aws_secret_access_key; roles, SSO and credential_process are not supported"
    )]
    NoKey,
}

impl ProfileError {
    /// Whether the arguments name something that does not exist.
    #[must_use]
    pub fn is_usage(&self) -> bool {
        matches!(self, Self::NoSuchProfile(_))
            || matches!(self, Self::Read(error) if error.kind() == io::ErrorKind::NotFound)
    }
}

impl Profile {
    /// Reads the key and its session token.
    pub fn read(&self) -> Result<Credentials, ProfileError> {
        let text = files::read_text(&self.path)?;
        if !files::is_private(&self.path.metadata()?) {
            return Err(ProfileError::NotPrivate);
        }
        parse(&text, self.name.as_deref())
    }
}

fn parse(text: &str, name: Option<&str>) -> Result<Credentials, ProfileError> {
    let file = CredentialsFile::parse(text)?;
    let profile =
        file.profile(name).ok_or_else(|| ProfileError::NoSuchProfile(name.unwrap_or("default").to_owned()))?;
    let (key, secret) = profile.get(ACCESS_KEY).zip(profile.get(SECRET_KEY)).ok_or(ProfileError::NoKey)?;
    let credentials = Credentials::new(key, secret);
    Ok(match profile.get(SESSION_TOKEN) {
        Some(token) => credentials.with_session_token(token),
        None => credentials,
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_has_only_its_own_values() {
        let first =
            "# note\r\n[Old]\r\naws_access_key_id=a\r\naws_secret_access_key = s#1;[2]:\r\naws_session_token = t==\r\n";
        let both =
            format!("{first}[default]\nAWS_ACCESS_KEY_ID = b\naws_secret_access_key = u # new\n[sso]\nregion = r\n");
        let old = Credentials::new("a", "s#1;[2]:").with_session_token("t==");
        assert_eq!(parse(first, None).unwrap(), old);
        assert_eq!(parse(&both, Some("Old")).unwrap(), old);
        assert_eq!(parse(&both, None).unwrap(), Credentials::new("b", "u"));
        assert!(matches!(parse(first, Some("new")), Err(ProfileError::NoSuchProfile(_))));
        assert!(matches!(parse(&both, Some("sso")), Err(ProfileError::NoKey)));
    }
}
