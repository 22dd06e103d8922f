//! The result of authorizing an action, and its reason.

/// Whether an action is allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The action is allowed.
    Granted,
    /// The action is allowed only if the object's own ACL lets the caller read.
    IfPublic,
    /// The action is denied.
    Refused,
}

/// What decided about an action. The verdict follows from it, so an explanation cannot disagree with what a request gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// The statement with this index denies the action.
    DeniedBy(PolicySource, usize),
    /// The bucket is a fork, and the policy of its source denies the action.
    DeniedBySource,
    /// The statement with this index allows the action.
    AllowedBy(PolicySource, usize),
    /// The grant with this index allows the action.
    Grant(usize),
    /// The caller's right to the cluster includes the action.
    ClusterRight,
    /// The action needs no allowance, and nothing denies it.
    NotDenied,
    /// The bucket's ACL allows the action.
    BucketAcl,
    /// Only the object's ACL can allow the action.
    UpToObjectAcl,
    /// The session has a policy, which does not allow the action.
    OutsideSessionPolicy,
    /// Nothing allows the action.
    NotAllowed,
}

/// Whose policy a statement belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicySource {
    /// That of the access key or the role.
    Identity,
    /// That of the session.
    Session,
    /// That of the bucket.
    Bucket,
}

impl Decision {
    pub(crate) fn verdict(self) -> Verdict {
        match self {
            Self::AllowedBy(..) | Self::Grant(_) | Self::ClusterRight | Self::NotDenied | Self::BucketAcl => {
                Verdict::Granted
            }
            Self::UpToObjectAcl => Verdict::IfPublic,
            Self::DeniedBy(..) | Self::DeniedBySource | Self::OutsideSessionPolicy | Self::NotAllowed => {
                Verdict::Refused
            }
        }
    }
}
