//! The actions that policies can name: those of AWS, for the operations that are implemented.

use std::fmt;
use std::sync::LazyLock;

use crate::pattern::Pattern;

/// The kind of resource that an action applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// A bucket's configuration. Never open to anonymous clients.
    Configuration,
    /// A bucket's contents.
    Bucket,
    /// An object.
    Object,
    /// An object, for multipart uploads and Object Lock. Never open to anonymous clients.
    Keyed,
    /// The set of buckets. Only the policies of identities can name these actions.
    Account,
    /// A role. Only a denial in the policy of an access key has an effect.
    Role,
    /// The cluster itself. No policy can name these actions.
    Cluster,
}

macro_rules! actions {
    ($($target:ident { $($name:ident)* })*) => {
        /// An action. Policies write its name with the prefix of its service, as `Display` does.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Action { $($(#[doc = stringify!($name)] $name,)*)* }

        /// All actions, with their names and targets.
        const ACTIONS: &[(Action, &str, Target)] = &[$($((Action::$name, stringify!($name), Target::$target),)*)*];
    };
}

actions! {
    Configuration {
        DeleteBucket
        DeleteBucketPolicy
        DeleteBucketWebsite
        GetAccelerateConfiguration
        GetAnalyticsConfiguration
        GetBucketAcl
        GetBucketCORS
        GetBucketLogging
        GetBucketNotification
        GetBucketObjectLockConfiguration
        GetBucketOwnershipControls
        GetBucketPolicy
        GetBucketPolicyStatus
        GetBucketPublicAccessBlock
        GetBucketRequestPayment
        GetBucketTagging
        GetBucketVersioning
        GetBucketWebsite
        GetEncryptionConfiguration
        GetIntelligentTieringConfiguration
        GetInventoryConfiguration
        GetLifecycleConfiguration
        GetMetricsConfiguration
        GetReplicationConfiguration
        PutAccelerateConfiguration
        PutBucketAcl
        PutBucketCORS
        PutBucketLogging
        PutBucketNotification
        PutBucketObjectLockConfiguration
        PutBucketOwnershipControls
        PutBucketPolicy
        PutBucketPublicAccessBlock
        PutBucketRequestPayment
        PutBucketTagging
        PutBucketVersioning
        PutBucketWebsite
        PutEncryptionConfiguration
        PutLifecycleConfiguration
        PutReplicationConfiguration
    }
    Bucket {
        GetBucketLocation
        ListBucket
        ListBucketMultipartUploads
        ListBucketVersions
        ListenBucketNotification
    }
    Object {
        DeleteObject
        DeleteObjectTagging
        DeleteObjectVersion
        DeleteObjectVersionTagging
        GetObject
        GetObjectAcl
        GetObjectAttributes
        GetObjectLegalHold
        GetObjectRetention
        GetObjectTagging
        GetObjectVersion
        GetObjectVersionAcl
        GetObjectVersionAttributes
        GetObjectVersionTagging
        PutObject
        PutObjectAcl
        PutObjectTagging
        PutObjectVersionAcl
        PutObjectVersionTagging
    }
    Keyed {
        AbortMultipartUpload
        BypassGovernanceRetention
        ListMultipartUploadParts
        PutObjectLegalHold
        PutObjectRetention
    }
    Account {
        CreateBucket
        ListAllMyBuckets
        TagResource
    }
    Role {
        AssumeRole
    }
    Cluster {
        Administer
        Monitor
    }
}

impl Action {
    fn row(self) -> &'static (Self, &'static str, Target) {
        &ACTIONS[self as usize]
    }

    /// The kind of resource that the action applies to.
    pub(crate) fn target(self) -> Target {
        self.row().2
    }

    /// Whether the action needs credentials, even if a bucket policy allows it to everyone.
    pub(crate) fn needs_credentials(self) -> bool {
        !matches!(self.target(), Target::Bucket | Target::Object)
    }

    /// Whether the action lists keys, and so takes a prefix.
    pub(crate) fn is_listing(self) -> bool {
        self.target() == Target::Bucket && self != Self::GetBucketLocation
    }

    /// The action that is needed besides this one when it addresses a snapshot or a time.
    pub(crate) fn on_versions(self) -> Option<Self> {
        Some(match self {
            Self::ListBucket => Self::ListBucketVersions,
            Self::GetObject => Self::GetObjectVersion,
            Self::GetObjectAttributes => Self::GetObjectVersionAttributes,
            Self::GetObjectTagging => Self::GetObjectVersionTagging,
            _ => return None,
        })
    }

    /// Whether the action reveals the names, the contents or the tags of objects.
    pub(crate) fn reads_objects(self) -> bool {
        use Action::*;
        self.on_versions().is_some()
            || matches!(
                self,
                ListBucketVersions | GetObjectVersion | GetObjectVersionAttributes | GetObjectVersionTagging
            )
    }

    /// Its name, without the prefix of its service.
    pub(crate) fn name(self) -> &'static str {
        self.row().1
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", if self.target() == Target::Role { "sts" } else { "s3" }, self.name())
    }
}

/// Bytes of a pattern that names actions: more than twice the longest name.
const PATTERN_LEN_MAX: usize = 128;

/// The pattern for lower-case action names that the text of a policy stands for; `None` if the text is too long to name an action.
pub(crate) fn name_pattern(text: &str) -> Option<Pattern> {
    (text.len() <= PATTERN_LEN_MAX).then(|| Pattern::new(&text.to_ascii_lowercase()))
}

/// A set of actions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Actions(u128);

const _: () = assert!(ACTIONS.len() <= 128, "a set has a bit for each action");

impl Actions {
    /// All that the policy of an identity can name.
    pub(crate) fn of_identities() -> Self {
        Self::of(ACTIONS.iter().filter(|(.., target)| *target != Target::Cluster).map(|(action, ..)| *action))
    }

    /// All that a bucket policy can name.
    pub(crate) fn of_buckets() -> Self {
        Self::of(
            Self::of_identities().iter().filter(|action| !matches!(action.target(), Target::Account | Target::Role)),
        )
    }

    /// The actions that builds before cluster version 6 do not evaluate.
    pub(crate) fn added_in_version_6() -> Self {
        use Action::*;
        Self::of([
            AssumeRole,
            DeleteBucketWebsite,
            ListenBucketNotification,
            PutAccelerateConfiguration,
            PutBucketLogging,
            PutBucketNotification,
            PutBucketRequestPayment,
            PutBucketWebsite,
            PutReplicationConfiguration,
            TagResource,
        ])
    }

    /// Those of [`Actions::of_buckets`] whose names match.
    #[cfg(test)]
    pub(crate) fn named(pattern: &str) -> Self {
        Self::of_buckets().matching(pattern)
    }

    /// Those of this set whose names match, as policies write them: in any case, with wildcards.
    pub(crate) fn matching(self, pattern: &str) -> Self {
        static NAMES: LazyLock<Vec<String>> =
            LazyLock::new(|| ACTIONS.iter().map(|(action, ..)| action.to_string().to_ascii_lowercase()).collect());
        let Some(pattern) = name_pattern(pattern) else { return Self::default() };
        Self::of(self.iter().filter(|action| pattern.matches(&NAMES[*action as usize])))
    }

    pub(crate) fn of(actions: impl IntoIterator<Item = Action>) -> Self {
        Self(actions.into_iter().fold(0, |set, action| set | 1 << action as u32))
    }

    pub(crate) fn has(self, action: Action) -> bool {
        self.0 >> (action as u32) & 1 == 1
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Action> {
        ACTIONS.iter().map(|(action, ..)| *action).filter(move |&action| self.has(action))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_name_actions_in_any_case() {
        let names = |pattern| Actions::named(pattern).iter().map(Action::name).collect::<Vec<_>>();
        assert_eq!(names("s3:GetObject"), ["GetObject"]);
        assert_eq!(names("S3:getobject"), ["GetObject"]);
        assert_eq!(names("s3:PutObject*Acl"), ["PutObjectAcl", "PutObjectVersionAcl"]);
        assert_eq!(names("s3:ListBucket?ersions"), ["ListBucketVersions"]);
        for nothing in ["GetObject", "s3:ReplicateObject", "ec2:*", "", "s3:"] {
            assert!(names(nothing).is_empty(), "{nothing}");
        }
        assert_eq!(names("*").len(), ACTIONS.len() - 6);
        assert_eq!(names("s3:*"), names("*"));
        assert!(!Actions::of_identities().matching("*").has(Action::Administer));
        for (pattern, assumes) in [("*", true), ("sts:*", true), ("STS:assumerole", true), ("s3:*", false)] {
            assert_eq!(Actions::of_identities().matching(pattern).has(Action::AssumeRole), assumes, "{pattern}");
        }
    }

    #[test]
    fn sets_know_what_is_in_them() {
        let get = Actions::named("s3:GetObject");
        assert!(get.has(Action::GetObject) && !get.has(Action::PutObject));
        let others = Actions::of_buckets().without(get);
        assert!(!others.has(Action::GetObject) && others.has(Action::PutObject));
        assert_eq!(get.and(others), Actions::named("*"));
        for (index, (action, ..)) in ACTIONS.iter().enumerate() {
            assert_eq!(*action as usize, index, "rows stand in the order of the actions");
        }
    }
}
