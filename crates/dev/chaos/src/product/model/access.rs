//! Who may read and write.

use super::Model;
use super::bucket::{Bucket, Policy};
use super::object::Version;
use super::verdict::Verdict;

pub(crate) const ADMIN: &str = "admin";
pub(crate) const ANONYMOUS: &str = "anonymous";
/// The limited keys, with their level and prefix in every bucket.
pub(crate) const GRANTS: [(&str, &str, &str); 3] =
    [("reader", "read", "doc/"), ("writer", "write", ""), ("owner", "owner", "")];
/// Signs in to the console, with a role that may read a prefix of one bucket.
pub(crate) const PERSON: &str = "person";
pub(crate) const PERSON_PREFIX: &str = "doc/";
/// See [`Policy::denies_prefix`].
pub(crate) const DENIED_PREFIX: &str = "doc/b";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Route {
    Current,
    VersionId,
    Alias,
}

impl Model {
    pub(crate) fn may_read(&self, actor: &str, name: &str, key: &str, version: &Version, route: Route) -> Verdict {
        if actor == ADMIN {
            return Verdict::Accept;
        }
        let bucket = &self.buckets[name];
        let is_tagged = |version: Option<&Version>| version.is_some_and(|version| version.is_tagged);
        let is_tagged_now = route == Route::Alias && is_tagged(bucket.current(key));
        let source_denies = bucket.base.as_ref().is_some_and(|base| {
            let source = &self.buckets[&base.source];
            let inherited = base.point.objects.get(key);
            let versions = [Some(version), inherited, inherited.and(source.current(key))];
            denies(source.settings.policy, key, versions.into_iter().any(is_tagged))
        });
        let is_denied = source_denies || denies(bucket.settings.policy, key, version.is_tagged || is_tagged_now);
        let is_allowed = has_grant(actor, key)
            || (route == Route::Current && bucket.settings.policy.is_public)
            || (route != Route::Alias && version.is_public && !bucket.settings.ignores_acls);
        // "The tags that the key has now" may include those of its noncurrent versions.
        let may_deny = |bucket: &Bucket| {
            bucket.settings.policy.denies_tagged && bucket.versions(key).iter().any(|other| other.is_tagged)
        };
        let is_unsure = (route == Route::Alias && may_deny(bucket))
            || bucket.base.as_ref().is_some_and(|base| may_deny(&self.buckets[&base.source]));
        Verdict::allowed_if(is_allowed && !is_denied && !self.revoked.contains(actor))
            .and(Verdict::surely_if(!is_unsure))
    }

    /// For a listing of the whole bucket.
    pub(crate) fn may_list(&self, actor: &str) -> Verdict {
        Verdict::allowed_if(has_grant(actor, "") && !self.revoked.contains(actor))
    }

    /// ACLs, locks and the bucket itself need an owner.
    pub(crate) fn may_write(&self, actor: &str, needs_owner: bool) -> Verdict {
        let has_level = matches!(actor, ADMIN | "owner") || (actor == "writer" && !needs_owner);
        Verdict::allowed_if(has_level && !self.revoked.contains(actor))
    }
}

fn has_grant(actor: &str, key: &str) -> bool {
    let mut grants = GRANTS.into_iter().chain([(PERSON, "read", PERSON_PREFIX)]);
    actor == ADMIN || grants.any(|(name, _, prefix)| name == actor && key.starts_with(prefix))
}

fn denies(policy: Policy, key: &str, is_tagged: bool) -> bool {
    (policy.denies_tagged && is_tagged) || (policy.denies_prefix && key.starts_with(DENIED_PREFIX))
}
