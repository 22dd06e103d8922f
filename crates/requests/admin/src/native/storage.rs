//! Scrubs, external vaults and placement rules.

use std::collections::{BTreeSet, HashSet};

use access::RequestContext;
use api::buckets::Usage;
use api::jobs::Cancellation;
use api::ledger::{AcceptLoss, FormerRetention, Gap, WithLedger};
use api::storage::{
    InlineLimitRequest, NewVault, Placement, PlacementChange, PlacementRequest, ResumeScrub, RetentionRequest,
    ScrubScope, Storage, StorageChange, StorageSettings, VaultChange, VaultName,
};
use http::StatusCode;
use node::StorageError;
use s3s::{Body, S3Error, S3Response, S3Result, s3_error};
use s3wire::error;
use types::GroupId;
use types::storage::{Rule, VaultSpec};

use super::groups::holders;
use super::others::Others;
use super::{NativeRoutes, document, json};
use crate::documents;
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    pub(super) async fn start_scrub(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let expected = ("scope of a scrub", SMALL_DOCUMENT_LEN_MAX);
        if let Ok(ResumeScrub { resume, scope }) = document(context, expected) {
            let scope = scope.map(|scope| (scope.bucket, scope.prefix));
            if !resume {
                self.node.start_scrub(scope).await.map_err(|error| refused(&error))?;
            } else if !self.node.resume_scrub(scope).await.map_err(|error| refused(&error))? {
                let reason = "This node has no interrupted scrub of these objects.";
                return Err(error::custom("NoSuchScrub", StatusCode::NOT_FOUND, reason));
            }
            return self.scrub_status();
        }
        let started = match document(context, expected) {
            Ok(AcceptLoss { accept_loss: true }) => self.node.accept_ledger_loss(context.caller.name()).await,
            Ok(AcceptLoss { accept_loss: false }) => self.node.start_scrub(None).await,
            Err(_) => {
                let scope: Option<ScrubScope> = document(context, expected)?;
                self.node.start_scrub(scope.map(|scope| (scope.bucket, scope.prefix))).await
            }
        };
        started.map_err(|error| refused(&error))?;
        self.scrub_status()
    }

    pub(super) fn cancel_scrub(&self, context: &RequestContext) -> S3Result<S3Response<Body>> {
        let cancelled = self.node.cancel_scrub(context.caller.name()).map_err(|error| refused(&error))?;
        json(StatusCode::OK, &Cancellation::new(cancelled))
    }

    pub(super) fn with_ledger<T>(&self, response: T) -> S3Result<WithLedger<T>> {
        let gaps = self.node.ledger_gaps().map_err(|error| error::read(&error))?;
        let former = self.node.former_retention().map_err(|error| error::read(&error))?;
        let former = former.map(|former| FormerRetention { seconds: former.seconds, until_ms: former.until.unix_ms() });
        Ok(WithLedger::new(response, gaps.into_iter().map(Gap::from).collect(), former))
    }

    pub(super) fn scrub_status(&self) -> S3Result<S3Response<Body>> {
        let none =
            || error::custom("NoSuchScrub", StatusCode::NOT_FOUND, "This node has run no scrub since it started.");
        json(StatusCode::OK, &documents::scrub(self.node.scrub_status().ok_or_else(none)?, self.node.health().cluster))
    }

    pub(super) async fn storage(&self) -> S3Result<S3Response<Body>> {
        let node = &self.node;
        let (default, rules) = node.placements().await.map_err(|error| refused(&error))?;
        let shown = |rule: &Rule| Placement { vaults: rule.vaults.clone(), data: rule.data, parity: rule.parity };
        // Up to thousands of buckets share a few rules.
        let distinct: HashSet<&Rule> = rules.iter().map(|(_, rule)| rule).chain([&default]).collect();
        let warnings: BTreeSet<String> = distinct.into_iter().filter_map(|rule| node.placement_warning(rule)).collect();
        let warnings = Some(warnings.into_iter().collect());
        let buckets = rules.iter().map(|(bucket, rule)| (bucket.clone(), shown(rule))).collect();
        let storage = Storage { default: shown(&default), buckets, warnings, health: documents::health(node.health()) };
        let mut settings = StorageSettings::from(storage);
        settings.default_min_copies = default.min_copies;
        settings.min_copies =
            rules.iter().filter_map(|(bucket, rule)| Some((bucket.clone(), rule.min_copies?))).collect();
        settings.default_inline_limit = node.default_inline_limit().map_err(|error| error::read(&error))?;
        json(StatusCode::OK, &self.with_ledger(settings)?)
    }

    /// The groups that hold a bucket, or that have kept the placement of a deleted one.
    async fn placement_groups(&self, others: &Others<'_>, bucket: &str) -> S3Result<Vec<GroupId>> {
        let (map, mut keepers) = (self.current_map().await?, Vec::new());
        let is_in_root = |usage: Usage| usage.buckets.iter().any(|known| known.name == bucket);
        if map.route(bucket).is_none() && !is_in_root(others.read_in(GroupId::ROOT, "usage").await?) {
            for group in self.node.erasure_groups(bucket).await.map_err(|error| error::write(&error))? {
                let storage: Storage = others.read_in(group, "storage").await?;
                keepers.extend(storage.buckets.contains_key(bucket).then_some(group));
            }
        }
        Ok(if keepers.is_empty() { holders(&map, bucket) } else { keepers })
    }

    pub(super) async fn change_storage(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
    ) -> S3Result<S3Response<Body>> {
        let (node, principal) = (&self.node, context.caller.name());
        let expected = ("change of storage", SMALL_DOCUMENT_LEN_MAX);
        let fields: serde_json::Value = document(context, expected)?;
        if fields.get("retention").is_some() {
            let RetentionRequest { retention } = document(context, expected)?;
            node.set_retention(principal, retention.seconds).await.map_err(|error| refused(&error))?;
            return self.storage().await;
        }
        if fields.get("inline_limit").is_some() {
            let InlineLimitRequest { inline_limit } = document(context, expected)?;
            let len = inline_limit.bytes.map(|len| u32::try_from(len).unwrap_or(u32::MAX));
            node.set_default_inline_limit(principal, len).await.map_err(|error| refused(&error))?;
            return self.storage().await;
        }
        let (change, min_copies) = if fields.get("min_copies").is_some() {
            let PlacementRequest { placement, min_copies, .. } = document(context, expected)?;
            if placement.vaults.is_none() && min_copies.is_some() {
                return Err(refused(&StorageError::Invalid(
                    "a placement that is reset has no minimum of copies".to_owned(),
                )));
            }
            (StorageChange::Placement(placement), min_copies)
        } else {
            (document::<StorageChange>(context, expected)?, None)
        };
        // Each group that holds a bucket has its own placement for it.
        if let (Some(others), StorageChange::Placement(PlacementChange { bucket: Some(bucket), .. })) =
            (others, &change)
        {
            let (groups, mut last) = (self.placement_groups(others, bucket).await?, None);
            for group in groups {
                last = Some(others.repeat::<StorageSettings>(group, "storage").await?);
            }
            return json(StatusCode::OK, &last);
        }
        let changed = match change {
            StorageChange::Add(NewVault { name, url, region, endpoint }) => {
                Box::pin(node.add_vault(principal, VaultSpec { name, url, region, endpoint })).await
            }
            StorageChange::Drain(VaultChange { name, force }) => {
                node.drain_vault(principal, &name, force == Some(true)).await
            }
            StorageChange::Remove(VaultChange { name, force }) => {
                Box::pin(node.remove_vault(principal, &name, force == Some(true))).await
            }
            StorageChange::Adopt(VaultName { name }) => Box::pin(node.adopt_vault(&name)).await,
            StorageChange::Placement(PlacementChange { bucket, vaults, data, parity, force }) => {
                let rule = vaults.map(|vaults| {
                    let data = data.unwrap_or(1);
                    let others = u8::try_from(vaults.len()).unwrap_or(u8::MAX).saturating_sub(data);
                    Rule { vaults, data, parity: parity.unwrap_or(others), accepted: None, min_copies }
                });
                node.set_placement(principal, bucket, rule, force == Some(true)).await
            }
        };
        changed.map_err(|error| refused(&error))?;
        self.storage().await
    }
}

fn refused(reason: &StorageError) -> S3Error {
    let custom = |code, status| error::custom(code, status, error::sentence(&reason.to_string()));
    match reason {
        StorageError::Write(reason) => error::write(reason),
        StorageError::Read(reason) => error::read(reason),
        StorageError::NoSuchBucket => s3_error!(NoSuchBucket),
        StorageError::Invalid(_) => custom("InvalidStorageChange", StatusCode::BAD_REQUEST),
        StorageError::NoSuchVault(_) => custom("NoSuchVault", StatusCode::NOT_FOUND),
        StorageError::Unusable(..) | StorageError::NotAdopted(..) => custom("VaultUnusable", StatusCode::CONFLICT),
        StorageError::InUse(..) => custom("VaultInUse", StatusCode::CONFLICT),
        StorageError::Busy => custom("ScrubRunning", StatusCode::CONFLICT),
    }
}
