//! The access rules of a bucket: its ACL, ownership controls, public access block and policy, evaluated together.

use catalog::query;
use catalog::rows::{BucketRow, DocumentRow};
use node::Kept;
use s3s::dto::{CORSConfiguration, PublicAccessBlockConfiguration};
use types::OrderKey;
use types::attributes::{CannedAcl, DocumentKind, Ownership};
use types::history::Point;
use types::state::{ReadError, StateRead};

use crate::action::{Action, Target};
use crate::cors::Cors;
use crate::decision::{Decision, PolicySource};
use crate::documents;
use crate::policy::{Effect, Policy, PolicyQuery};

/// The settings of a bucket that decide about requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The version of these rules. Every change gives a new one.
    pub access: OrderKey,
    /// The bucket's ACL.
    pub acl: CannedAcl,
    /// The bucket's ownership controls.
    pub ownership: Ownership,
    /// The bucket's public access block.
    pub block: Block,
    /// The bucket policy.
    pub policy: Option<Policy>,
    /// The CORS rules.
    pub cors: Option<Cors>,
    /// For a fork whose source has a policy.
    pub(crate) source: Option<Box<Source>>,
    pub(crate) is_fork: bool,
    len: usize,
}

/// The source of a fork. Until the fork is detached, a read that this policy denies is denied in the fork too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) bucket: String,
    /// The snapshot that the fork reads from.
    pub(crate) point: Point,
    pub(crate) policy: Policy,
}

/// The four switches of a public access block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Block {
    /// `BlockPublicAcls`: public ACLs cannot be set.
    pub new_acls: bool,
    /// `IgnorePublicAcls`: public ACLs have no effect.
    pub(crate) acls: bool,
    /// `BlockPublicPolicy`: a public policy cannot be set.
    pub new_policies: bool,
    /// `RestrictPublicBuckets`: a public policy grants nothing to everyone.
    pub(crate) policies: bool,
}

impl Block {
    const ALL: Self = Self { new_acls: true, acls: true, new_policies: true, policies: true };

    /// Reads a configuration. A setting that is absent is off.
    pub fn of(configuration: &PublicAccessBlockConfiguration) -> Self {
        Self {
            new_acls: configuration.block_public_acls.unwrap_or(false),
            acls: configuration.ignore_public_acls.unwrap_or(false),
            new_policies: configuration.block_public_policy.unwrap_or(false),
            policies: configuration.restrict_public_buckets.unwrap_or(false),
        }
    }

    /// The configuration, as S3 returns it.
    pub fn configuration(self) -> PublicAccessBlockConfiguration {
        PublicAccessBlockConfiguration {
            block_public_acls: Some(self.new_acls),
            ignore_public_acls: Some(self.acls),
            block_public_policy: Some(self.new_policies),
            restrict_public_buckets: Some(self.policies),
        }
    }
}

/// Whether an ACL allows reading. `is_signed` is false for an anonymous client.
pub(crate) fn acl_lets_read(acl: CannedAcl, is_signed: bool) -> bool {
    acl.is_readable_by_anyone() || (is_signed && acl == CannedAcl::AuthenticatedRead)
}

impl Kept for Rules {
    fn held_len(&self) -> usize {
        size_of::<Self>() + self.len
    }
}

impl Rules {
    /// The rules of a bucket, if it exists. A policy or a public access block that this build cannot parse denies access, because a
    /// newer build may have written it.
    pub fn read(state: &dyn StateRead, bucket: &str) -> Result<Option<Self>, ReadError> {
        let Some(row) = query::bucket(state, bucket)? else { return Ok(None) };
        let mut len = 0;
        let mut document = |bucket, kind| -> Result<Option<DocumentRow>, ReadError> {
            let found = query::document(state, bucket, kind)?;
            // The parsed form takes about as much memory as the text.
            len += found.as_ref().map_or(0, |row| 2 * row.document.0.len());
            Ok(found)
        };
        let policy = document(bucket, DocumentKind::Policy)?.map(|row| read_policy(&row, bucket));
        let mut source = None;
        let forked = row.base().filter(|base| base.source != bucket);
        if let Some(base) = forked {
            let point = Point::Snapshot(base.snapshot.clone());
            let policy = document(&base.source, DocumentKind::Policy)?.map(|row| read_policy(&row, &base.source));
            source = policy.map(|policy| Box::new(Source { bucket: base.source.clone(), point, policy }));
        }
        let block = document(bucket, DocumentKind::PublicAccessBlock)?
            .map(|row| documents::read(&row.document.0).map_or(Block::ALL, |configuration| Block::of(&configuration)));
        let cors = document(bucket, DocumentKind::Cors)?
            .and_then(|row| Cors::read(&documents::read::<CORSConfiguration>(&row.document.0).ok()?).ok());
        Ok(Some(Self {
            policy,
            cors,
            source,
            is_fork: forked.is_some(),
            len,
            ..Self::of(&row, block.unwrap_or_default())
        }))
    }

    fn of(row: &BucketRow, block: Block) -> Self {
        let (access, acl, ownership) = (row.access(), row.acl, row.ownership);
        Self { access, acl, ownership, block, policy: None, cors: None, source: None, is_fork: false, len: 0 }
    }

    /// Decides about an action that is part of `operation`. `own` is what allows it among the caller's own rights. What the policy
    /// allows to everyone never includes the bucket's configuration.
    pub(crate) fn decide(&self, query: &PolicyQuery<'_>, operation: Action, own: Option<Decision>) -> Decision {
        let decided = self.policy.as_ref().and_then(|policy| Some((policy.decide(query)?, policy)));
        let allowing = match (decided, own) {
            (Some(((Effect::Deny, index), _)), _) => return Decision::DeniedBy(PolicySource::Bucket, index),
            (_, Some(own)) => return own,
            (Some(((_, index), _)), None)
                if query.action.target() != Target::Configuration && !self.is_restricted() =>
            {
                Some(index)
            }
            (Some((_, policy)), None) => policy.allows_by_name(query),
            (None, None) => None,
        };
        allowing
            .map_or_else(|| self.acl_grants(query, operation), |index| Decision::AllowedBy(PolicySource::Bucket, index))
    }

    /// Whether a verdict can depend on the tags of an object.
    pub(crate) fn reads_object_tags(&self) -> bool {
        self.policy.as_ref().is_some_and(Policy::reads_object_tags) || self.source_reading_tags().is_some()
    }

    /// The source of a fork, if its policy depends on the tags of objects.
    pub(crate) fn source_reading_tags(&self) -> Option<&Source> {
        self.source.as_deref().filter(|source| source.policy.reads_object_tags())
    }

    /// Whether ACLs are enabled.
    pub fn has_acls(&self) -> bool {
        self.ownership != Ownership::Enforced
    }

    /// Whether the public access block cancels what the policy allows to everyone.
    pub(crate) fn is_restricted(&self) -> bool {
        self.block.policies && self.policy.as_ref().is_some_and(Policy::is_public)
    }

    /// What ACLs allow. An ACL that grants an upload also grants its ACL and its tags, as in AWS.
    fn acl_grants(&self, query: &PolicyQuery<'_>, operation: Action) -> Decision {
        let action = match (operation, query.action) {
            (Action::PutObject, Action::PutObjectAcl | Action::PutObjectTagging) => operation,
            (_, action) => action,
        };
        if self.block.acls || !self.has_acls() {
            return Decision::NotAllowed;
        }
        let is_granted = match action {
            Action::GetObject | Action::GetObjectVersion => return Decision::UpToObjectAcl,
            Action::ListBucket | Action::ListBucketVersions | Action::ListBucketMultipartUploads => {
                acl_lets_read(self.acl, query.key.is_some())
            }
            Action::PutObject => self.acl == CannedAcl::PublicReadWrite,
            _ => false,
        };
        if is_granted { Decision::BucketAcl } else { Decision::NotAllowed }
    }
}

fn read_policy(row: &DocumentRow, bucket: &str) -> Policy {
    let text = core::str::from_utf8(&row.document.0).map_err(|error| error.to_string());
    let policy = text.and_then(|text| Policy::read(text, bucket).map_err(|error| error.to_string()));
    let closed = |reason: String| {
        tracing::error!(bucket, reason, "a bucket policy cannot be read, and denies everything; put the policy again");
        Policy::closed()
    };
    policy.unwrap_or_else(closed).written_at(row.order)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::action::Actions;
    use crate::decision::Verdict;
    use crate::policy::{CallerFacts, ConditionValues, Observed};

    const ALLOW_READ: &str = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":["s3:GetObject","s3:ListBucket"],"Resource":["arn:aws:s3:::bkt/*","arn:aws:s3:::bkt"]}}"#;

    fn rules(acl: CannedAcl, policy: Option<&str>) -> Rules {
        let policy = policy.map(|text| Policy::read(text, "bkt").unwrap());
        Rules { policy, ..Rules::of(&BucketRow { acl, ..BucketRow::default() }, Block::default()) }
    }

    fn evaluate(rules: &Rules, key: Option<&str>, action: Action) -> Verdict {
        let object = (action.target() == Target::Object).then_some("a");
        let condition_values = &ConditionValues::default();
        let (caller, observed) = (CallerFacts::default(), Observed::default());
        let query = PolicyQuery { key, caller, action, bucket: "bkt", object, condition_values, observed };
        rules.decide(&query, action, key.map(|_| Decision::ClusterRight)).verdict()
    }

    #[test]
    fn nobody_unknown_may_do_anything_that_nothing_allows() {
        let closed = rules(CannedAcl::Private, None);
        for action in Actions::named("*").iter() {
            assert_eq!(evaluate(&closed, Some("ada"), action), Verdict::Granted);
            let reads = matches!(action, Action::GetObject | Action::GetObjectVersion);
            let expected = if reads { Verdict::IfPublic } else { Verdict::Refused };
            assert_eq!(evaluate(&closed, None, action), expected, "{action:?}");
        }
    }

    #[test]
    fn acls_open_what_they_name() {
        use Action::{DeleteObject, GetBucketAcl, ListBucket, PutObject, PutObjectAcl};
        for (acl, open) in [
            (CannedAcl::Private, &[][..]),
            (CannedAcl::PublicRead, &[ListBucket]),
            (CannedAcl::PublicReadWrite, &[ListBucket, PutObject]),
        ] {
            for action in [ListBucket, PutObject, DeleteObject, PutObjectAcl, GetBucketAcl] {
                let rules = rules(acl, None);
                let is_open = evaluate(&rules, None, action) == Verdict::Granted;
                assert_eq!(is_open, open.contains(&action), "{acl:?} {action:?}");
                let ignored = Rules { block: Block { acls: true, ..Block::default() }, ..rules.clone() };
                let enforced = Rules { ownership: Ownership::Enforced, ..rules };
                for without in [ignored, enforced] {
                    assert_eq!(evaluate(&without, None, action), Verdict::Refused);
                    assert_eq!(evaluate(&without, None, Action::GetObject), Verdict::Refused);
                }
            }
        }
    }

    #[test]
    fn a_public_policy_counts_unless_the_bucket_is_restricted() {
        let open = rules(CannedAcl::Private, Some(ALLOW_READ));
        assert_eq!(evaluate(&open, None, Action::GetObject), Verdict::Granted);
        assert_eq!(evaluate(&open, None, Action::PutObject), Verdict::Refused);
        let restricted = Rules { block: Block { policies: true, ..Block::default() }, ..open };
        assert_eq!(evaluate(&restricted, None, Action::ListBucket), Verdict::Refused);
        assert_eq!(evaluate(&restricted, None, Action::GetObject), Verdict::IfPublic, "ACLs are another switch's");
        let local = ALLOW_READ
            .replace(r#""Resource""#, r#""Condition":{"IpAddress":{"aws:SourceIp":"192.0.2.0/24"}},"Resource""#);
        let local =
            Rules { block: Block { policies: true, ..Block::default() }, ..rules(CannedAcl::Private, Some(&local)) };
        let condition_values =
            ConditionValues { source: Some("192.0.2.1".parse().unwrap()), ..ConditionValues::default() };
        let query = PolicyQuery {
            key: None,
            caller: CallerFacts::default(),
            action: Action::ListBucket,
            bucket: "bkt",
            object: None,
            condition_values: &condition_values,
            observed: Observed::default(),
        };
        assert_eq!(local.decide(&query, query.action, None).verdict(), Verdict::Granted, "it is not public");
    }

    #[test]
    fn a_denial_binds_access_keys_and_acls() {
        let denied = r#"{"Statement":{"Effect":"Deny","Principal":"*","Action":"s3:*","Resource":["arn:aws:s3:::bkt/*","arn:aws:s3:::bkt"]}}"#;
        let closed = rules(CannedAcl::PublicReadWrite, Some(denied));
        for action in Actions::named("*").iter() {
            assert_eq!(evaluate(&closed, Some("ada"), action), Verdict::Refused, "{action:?}");
            assert_eq!(evaluate(&closed, None, action), Verdict::Refused, "{action:?}");
        }
    }
}
