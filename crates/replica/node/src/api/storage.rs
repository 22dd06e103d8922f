//! Placement rules and inline limits, and the error of all storage requests.

use async_recursion::async_recursion as boxed;
use catalog::query;
use placement::layout::Shortfall;
use placement::tolerance::{FewCopies, tolerates};
use types::state::ReadError;
use types::storage::{ConfigureStorage, MemberPolicy, PIECES_MAX, Rule};
use types::{Op, Outcome, Refusal};

use super::Node;
use crate::error::WriteError;
use crate::jobs::health::model;

/// Why a storage request was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The request is wrong, or contradicts the present configuration.
    #[error("{0}")]
    Invalid(String),
    /// The bucket does not exist.
    #[error("there is no such bucket")]
    NoSuchBucket,
    /// The vault does not exist.
    #[error("there is no vault {0}")]
    NoSuchVault(String),
    /// A member cannot use the vault.
    #[error("the vault {0} was not added: {1}")]
    Unusable(String, String),
    /// A member cannot use the storage at the vault's location.
    #[error("the vault {0} was not adopted: {1}")]
    NotAdopted(String, String),
    /// Objects depend on the vault.
    #[error("the vault {0} is draining and was not removed, because of {1}; try again, or use --force")]
    InUse(String, String),
    /// This node runs a scrub of another scope.
    #[error("another scrub is running on this node; wait for it, or ask another member")]
    Busy,
    /// The node takes no work.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The state could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl Node {
    /// The default placement in the local state, and the region of each of its vaults.
    pub fn default_placement(&self) -> Result<(Rule, Vec<String>), ReadError> {
        let row = self.group().state.read(|rows| query::storage(rows))?;
        let rule = row.default.clone().unwrap_or(Rule::MEMBERS);
        let regions = rule.vaults.iter().filter_map(|name| Some(row.vault(name)?.spec.region.clone())).collect();
        Ok((rule, regions))
    }

    /// The policy that a change of members would follow. `None` below cluster version 9.
    pub fn member_policy(&self) -> Result<Option<MemberPolicy>, ReadError> {
        let (sites, storage) = (self.group().blobs.sites()?, query::storage(&self.read())?);
        let is_known = self.group().cluster.logic() >= types::versions::LOGIC_WITH_MEMBER_POLICY;
        Ok(is_known.then(|| placement::policy::current(&sites, storage.codes())))
    }

    /// Sets the placement rule of a bucket, or the default. `None` resets it.
    #[boxed]
    pub async fn set_placement(
        &self,
        principal: &str,
        bucket: Option<String>,
        mut rule: Option<Rule>,
        force: bool,
    ) -> Result<(), StorageError> {
        if let Some(rule) = &mut rule {
            rule.accepted = None;
            // The catalog refuses a rule that is not valid.
            if rule.vaults.is_empty() && rule.parity > 0 && rule.width() <= PIECES_MAX {
                self.catch_up_shared().await?;
                let holders = model::read(self.group(), &self.membership())?;
                let tolerance = tolerates(&holders, rule);
                match (tolerance.few_copies(), tolerance.shortfall()) {
                    (Some(FewCopies::BelowDefault { asked, default }), _) if !force => {
                        return Err(StorageError::Invalid(format!(
                            "{}; choose more, or force it",
                            too_few(asked, default)
                        )));
                    }
                    (_, Some(shortfall)) if !force => {
                        return Err(StorageError::Invalid(format!("{shortfall}; choose another code, or force it")));
                    }
                    (_, Some(Shortfall::Members { survived, .. })) => rule.accepted = u8::try_from(survived).ok(),
                    _ => {}
                }
            }
        }
        self.configure_storage(principal, ConfigureStorage::SetRule { bucket, rule, force }).await
    }

    /// Sets the inline limit of this group's buckets that have none of their own. `None` resets it.
    #[boxed]
    pub async fn set_default_inline_limit(&self, principal: &str, len: Option<u32>) -> Result<(), StorageError> {
        self.configure_storage(principal, ConfigureStorage::SetInlineLimit(len)).await
    }

    /// That limit, if one is set.
    pub fn default_inline_limit(&self) -> Result<Option<u32>, ReadError> {
        Ok(query::storage(&self.read())?.inline_limit)
    }

    /// The longest new body of a bucket that travels in its command. Nodes apply it before they propose; execution does not check it.
    pub fn inline_len_max(&self, bucket: &str) -> Result<usize, ReadError> {
        self.group().blobs.inline_len_or_default(self.bucket(bucket)?.and_then(|row| row.inline_limit))
    }

    /// What an operator should know of a rule for the members: it survives less than the default, or is not applied.
    #[must_use]
    pub fn placement_warning(&self, rule: &Rule) -> Option<String> {
        let holders = model::read(self.group(), &self.membership()).ok()?;
        let (sites, tolerance) = (&holders.sites, tolerates(&holders, rule));
        if let Some(fewest) = rule.min_copies.filter(|fewest| usize::from(*fewest) > sites.copies(rule)) {
            return Some(format!("the minimum of {fewest} copies is not met: a write stores {}", sites.copies(rule)));
        }
        if let Some(few) = tolerance.few_copies() {
            return Some(match few {
                FewCopies::Members { asked, stored } => {
                    format!("{asked} copies need as many full members, and the group has {stored}")
                }
                FewCopies::BelowDefault { asked, default } => too_few(asked, default),
            });
        }
        let shortfall = tolerance.shortfall()?;
        let regions = tolerance.region_shortfall().map(|shortfall| format!("; {shortfall}")).unwrap_or_default();
        Some(match shortfall {
            _ if tolerance.pieces.0 == 1 => format!("{shortfall}; objects are stored as full copies instead"),
            Shortfall::Disks { .. } | Shortfall::Regions { .. } => shortfall.to_string(),
            Shortfall::Members { .. } if rule.accepted.is_some() => format!("{shortfall}{regions}; it was forced"),
            Shortfall::Members { .. } => format!("{shortfall}{regions}; it was set for other members, and stays"),
        })
    }

    /// The default placement rule, and the buckets that have their own.
    #[boxed]
    pub async fn placements(&self) -> Result<(Rule, Vec<(String, Rule)>), StorageError> {
        self.catch_up_shared().await?;
        let view = self.read();
        Ok((query::storage(&view)?.default.unwrap_or(Rule::MEMBERS), query::rules(&view)?))
    }

    pub(super) async fn configure_storage(
        &self,
        principal: &str,
        change: ConfigureStorage,
    ) -> Result<(), StorageError> {
        match Box::pin(self.group().writes.execute(principal, Op::ConfigureStorage(change))).await? {
            Outcome::Refused(Refusal::NoSuchBucket) => Err(StorageError::NoSuchBucket),
            Outcome::Refused(Refusal::Invalid(reason)) => Err(StorageError::Invalid(reason)),
            Outcome::Refused(other) => Err(StorageError::Invalid(format!("{other:?}"))),
            _ => Ok(()),
        }
    }
}

fn too_few(count: usize, usual: usize) -> String {
    format!("{count} copies survive fewer failures than the {usual} that this group stores by default")
}
