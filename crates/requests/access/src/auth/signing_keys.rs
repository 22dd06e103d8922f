//! SigV4 signing keys. Deriving one costs more than checking a signature with it, and a client uses one scope all day.
//!
//! The cache grants nothing: a caller first looks up the current secret, and an entry serves only that secret. So a revoked or
//! replaced secret stops working at once.

use std::cell::RefCell;
use std::hash::{DefaultHasher, Hasher as _};

use hmac::{Hmac, KeyInit as _};
use s3s::auth::{Credentials, SecretKey};
use s3wire::signature::signing_key_bytes;
use sha2::Sha256;

use super::signatures_match;

/// Entries in each thread's cache. Access keys that share an entry replace each other.
const ENTRIES: usize = 256;
/// Longer scopes are not cached, so that an entry's size is bounded.
const SCOPE_LEN_MAX: usize = 96;

/// An HMAC that is ready for the text to sign.
pub(super) type SigningKey = Hmac<Sha256>;

struct Entry {
    secret: SecretKey,
    scope: String,
    key: SigningKey,
}

thread_local! {
    static CACHE: RefCell<[Option<Box<Entry>>; ENTRIES]> = const { RefCell::new([const { None }; ENTRIES]) };
}

pub(super) fn derive(secret: &str, scope: &str) -> SigningKey {
    SigningKey::new_from_slice(&signing_key_bytes(secret, scope)).expect("HMAC takes keys of any length")
}

/// [`derive`], from the cache if possible.
pub(super) fn cached(credentials: &Credentials, scope: &str) -> SigningKey {
    let secret = &credentials.secret_key;
    let mut hasher = DefaultHasher::new();
    hasher.write(credentials.access_key.as_bytes());
    CACHE.with_borrow_mut(|cache| match &mut cache[hasher.finish() as usize % ENTRIES] {
        Some(entry) if entry.scope == scope && signatures_match(entry.secret.expose(), secret.expose()) => {
            entry.key.clone()
        }
        entry => {
            let key = derive(secret.expose(), scope);
            if scope.len() <= SCOPE_LEN_MAX {
                *entry = Some(Box::new(Entry { secret: secret.clone(), scope: scope.to_owned(), key: key.clone() }));
            }
            key
        }
    })
}

#[cfg(test)]
mod tests {
    use hmac::Mac as _;

    use super::*;

    #[test]
    fn a_cached_key_serves_only_its_secret_and_scope() {
        let (today, tomorrow) = ("20260101/r/s3/aws4_request", "20260102/r/s3/aws4_request");
        for (secret, scope) in [
            ("old", today),
            ("old", today),
            ("new", today),
            ("newer", today),
            ("newer", tomorrow),
            ("newer", "20260102/r/sts/aws4_request"),
            ("old", today),
        ] {
            let credentials = Credentials { access_key: "KEY".to_owned(), secret_key: SecretKey::from(secret) };
            assert_eq!(cached(&credentials, scope).finalize(), derive(secret, scope).finalize(), "{secret} {scope}");
        }
    }
}
