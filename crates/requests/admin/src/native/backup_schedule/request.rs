//! Turns a request for a schedule into what the catalog stores.

use api::backups as wire;
use catalog::groups::schedule::check;
use node::{BackupSecrets, Secret};
use types::Refusal;
use types::backups::{Drill, Repositories, Schedule};

const SCHEMES: [&str; 3] = ["s3://", "gs://", "az://"];
/// The lengths that a key file may have.
const KEY_LEN: std::ops::RangeInclusive<usize> = 32..=4096;
const CREDENTIALS_LEN_MAX: usize = 12 * 1024;

/// The error is the rule that the schedule breaks.
pub(super) fn schedule(given: wire::Schedule) -> Result<Schedule, String> {
    let schedule = Schedule {
        repositories: Repositories {
            root: given.to,
            endpoint: given.store_endpoint,
            region: given.store_region,
            groups: given.group_repositories.into_iter().collect(),
        },
        shared_directory: given.shared_directory,
        every_s: given.every_s,
        keep: given.keep,
        verify_every_s: given.verify_every_s,
        drill: given.drill.map(|drill| Drill { every_s: drill.every_s, member: drill.on, scratch: drill.scratch }),
    };
    check(&schedule).map_err(|refusal| match refusal {
        Refusal::Invalid(rule) => rule,
        other => format!("{other:?}"),
    })?;
    check_locations(&schedule.repositories)?;
    Ok(schedule)
}

/// The given secrets, or else the stored ones. Stored credentials never go to another service than the one they were given for.
pub(super) fn secrets(
    (key, credentials): (Option<String>, Option<String>),
    stored: Option<BackupSecrets>,
    old: Option<&Repositories>,
    new: &Repositories,
) -> Result<BackupSecrets, &'static str> {
    let (stored_key, stored_credentials) = stored.map_or((None, None), |stored| (Some(stored.key), stored.credentials));
    let key = match key.as_deref().map(|text| text.trim_start_matches('\u{feff}').trim()) {
        Some(text) if !KEY_LEN.contains(&text.len()) => return Err("the backup key must have 32 to 4,096 characters"),
        Some(text) => Secret::new(text.to_owned()),
        None => stored_key.unwrap_or_else(|| Secret::new(hex::encode(node::keys::random::<32>()))),
    };
    let is_same_service = old.is_some_and(|old| old.endpoint == new.endpoint && scheme(&old.root) == scheme(&new.root));
    let credentials = match credentials {
        Some(text) if text.len() > CREDENTIALS_LEN_MAX => return Err("the credentials must have at most 12 KiB"),
        Some(text) => (!text.trim().is_empty()).then(|| Secret::new(text)),
        None => stored_credentials.filter(|_| is_same_service),
    };
    Ok(BackupSecrets { key, credentials })
}

/// Monitors and the ledger see these texts, so they must not carry a password or a token.
fn check_locations(repositories: &Repositories) -> Result<(), &'static str> {
    let endpoint = repositories.endpoint.as_deref();
    if repositories.urls().any(|url| !url.starts_with('/') && scheme(url).is_none()) {
        return Err(
            "a repository is s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or an absolute path",
        );
    }
    let mut urls = repositories.urls().filter(|url| !url.starts_with('/')).chain(endpoint);
    if urls.any(|url| url.contains(['@', '?', '#', ' '])) {
        return Err("a URL may not hold credentials, a query or spaces");
    }
    if endpoint.is_some_and(|url| !url.starts_with("https://") && !url.starts_with("http://")) {
        return Err("the store's endpoint must begin with https:// or http://");
    }
    let is_region = |region: &String| region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if !repositories.region.iter().all(is_region) {
        return Err("a region has only letters, digits, hyphens, underscores and dots");
    }
    if repositories.region.is_some() && repositories.urls().any(|url| scheme(url) != Some("s3://")) {
        return Err("only a repository at s3:// has a region");
    }
    if endpoint.is_some() && repositories.has_directory() {
        return Err("a directory has no endpoint");
    }
    Ok(())
}

fn scheme(url: &str) -> Option<&'static str> {
    SCHEMES.into_iter().find(|scheme| url.starts_with(*scheme))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_is_refused_with_its_rule() {
        let at = |to: &str| wire::Schedule::new(to, 3600);
        for (given, rule) in [
            (at("backups"), "or an absolute path"),
            (at("s3://id:secret@bucket"), "may not hold credentials"),
            (wire::Schedule::new("/backups", 59), "from 1 minute"),
            (wire::Schedule { keep: Some(0), ..at("/backups") }, "must be kept"),
            (wire::Schedule { store_endpoint: Some("https://store".to_owned()), ..at("/backups") }, "no endpoint"),
            (wire::Schedule { store_region: Some("a=b".to_owned()), ..at("s3://bucket") }, "only letters"),
        ] {
            let refusal = schedule(given).unwrap_err();
            assert!(refusal.contains(rule), "{refusal}");
        }
        assert!(schedule(at("/mnt/my backups")).is_ok());
    }

    #[test]
    fn stored_credentials_stay_with_their_service_and_the_key_stays_always() {
        let old = Repositories { root: "s3://a".to_owned(), ..Repositories::default() };
        let kept = |new: Repositories, given: Option<&str>| {
            let [key, credentials] = ["key", "credentials"].map(|text| Secret::new(text.to_owned()));
            let stored = BackupSecrets { key, credentials: Some(credentials) };
            let found = secrets((None, given.map(str::to_owned)), Some(stored), Some(&old), &new).unwrap();
            assert_eq!(found.key.expose(), "key");
            found.credentials.is_some()
        };
        assert!(kept(Repositories { root: "s3://b".to_owned(), ..old.clone() }, None));
        assert!(!kept(Repositories { root: "gs://a".to_owned(), ..old.clone() }, None));
        assert!(!kept(Repositories { endpoint: Some("https://other".to_owned()), ..old.clone() }, None));
        assert!(!kept(old.clone(), Some("")));
    }
}
