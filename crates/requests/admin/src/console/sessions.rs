//! The table of console sessions. It is in memory, so a session belongs to one node and ends with its process.

use std::collections::HashMap;
use std::time::Instant;

use access::auth::{Lifetime, Login};
use access::sts::Person;
use aws_lc_rs::digest;
use s3s::{S3Result, s3_error};

use crate::limits::{CONSOLE_SESSION_LIFETIME, CONSOLE_SESSIONS_MAX};

pub(super) struct Session {
    pub(super) login: Login,
    /// That of the access key at the sign-in. Temporary credentials have none, because their token records it.
    pub(super) lifetime: Option<Lifetime>,
    /// Who signed in through the identity provider. `login` then belongs to one of the person's roles.
    pub(super) person: Option<Person>,
    /// The CSRF token.
    pub(super) token: String,
    principal: String,
    opened: Instant,
}

/// Sessions by the hash of their ID, so that the time of a lookup says nothing about an ID.
#[derive(Default)]
pub(super) struct Sessions(HashMap<Vec<u8>, Session>);

impl Sessions {
    /// Returns the ID and the CSRF token of a new session.
    pub(super) fn open(
        &mut self,
        principal: &str,
        login: Login,
        lifetime: Option<Lifetime>,
        person: Option<Person>,
        now: Instant,
    ) -> S3Result<(String, String)> {
        self.0.retain(|_, session| session.is_live(now));
        if self.0.len() >= CONSOLE_SESSIONS_MAX {
            self.evict();
        }
        let (id, token) = (random()?, random()?);
        self.0.insert(
            hash(&id),
            Session { login, lifetime, person, token: token.clone(), principal: principal.to_owned(), opened: now },
        );
        Ok((id, token))
    }

    pub(super) fn get(&self, id: &str, now: Instant) -> Option<&Session> {
        self.0.get(&hash(id)).filter(|session| session.is_live(now))
    }

    pub(super) fn remove(&mut self, id: &str) {
        self.0.remove(&hash(id));
    }

    /// Ends the oldest session of the principal that has the most, so that one key cannot sign out the others.
    fn evict(&mut self) {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        self.0.values().for_each(|session| *counts.entry(&session.principal).or_default() += 1);
        let rank = |session: &Session| (counts[session.principal.as_str()], std::cmp::Reverse(session.opened));
        if let Some(id) = self.0.iter().max_by_key(|(_, session)| rank(session)).map(|(id, _)| id.clone()) {
            self.0.remove(&id);
        }
    }
}

impl Session {
    fn is_live(&self, now: Instant) -> bool {
        now.duration_since(self.opened) < CONSOLE_SESSION_LIFETIME
    }
}

fn hash(id: &str) -> Vec<u8> {
    digest::digest(&digest::SHA256, id.as_bytes()).as_ref().to_vec()
}

fn random() -> S3Result<String> {
    let mut bytes = [0; 32];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| s3_error!(InternalError))?;
    Ok(hex::encode(bytes))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn sessions_expire_and_a_busy_key_evicts_only_its_own() {
        let login: Login = serde_json::from_str(r#"{"access_key":"a","secret_key":"b"}"#).unwrap();
        let (mut sessions, start) = (Sessions::default(), Instant::now());
        let mut open =
            |name, ms| sessions.open(name, login.clone(), None, None, start + Duration::from_millis(ms)).unwrap().0;
        let (quiet, first) = (open("quiet", 0), open("busy", 1));
        (0..CONSOLE_SESSIONS_MAX).for_each(|_| drop(open("busy", 2)));
        assert_eq!(sessions.0.len(), CONSOLE_SESSIONS_MAX);
        assert!(sessions.get(&quiet, start).is_some() && sessions.get(&first, start).is_none());
        assert!(sessions.get(&quiet, start + CONSOLE_SESSION_LIFETIME).is_none());
    }
}
