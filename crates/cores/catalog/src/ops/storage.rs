//! `*` External vaults and placement rules.

use types::archive::RETENTION_SECONDS_MIN;
use types::limits::{INLINE_BODY_LEN_MAX, NODES_MAX, SEALED_LEN_MAX, TEXT_LEN_MAX};
use types::state::Table;
use types::storage::{
    ConfigureStorage, LOST_CHUNKS_MAX, PIECES_MAX, Rule, VAULT_URL_LEN_MAX, VAULTS_MAX, VaultSpec, VaultState,
    WEIGHT_MAX, is_vault_name,
};
use types::takeover::{BACKUP_ID_LEN_MAX, StateSource};
use types::{Outcome, Refusal};

use super::{archive, inherit, standing};
use crate::check::{ensure, is_bucket_name};
use crate::context::{Run, Stop, bucket_row};
use crate::logic::{LOGIC_WITH_MEMBER_CODES, LOGIC_WITH_SITES};
use crate::rows::{LostChunksRow, RuleRow, StorageRow, TakeoverRow, VaultRow, key};
use crate::{groups, query};

/// Checks what needs no state.
pub(crate) fn check(op: &ConfigureStorage, logic: u32) -> Result<(), Refusal> {
    let name =
        |name: &str| ensure(is_vault_name(name), "a vault name has 1 to 32 lower-case letters, digits and hyphens");
    match op {
        ConfigureStorage::AddVault { vault, sealed_key } => {
            name(&vault.name)?;
            let mut urls = vault.endpoint.iter().chain([&vault.url]);
            ensure(urls.all(|url| (1..=VAULT_URL_LEN_MAX).contains(&url.len())), "a URL has 1 to 1024 bytes")?;
            ensure((1..=TEXT_LEN_MAX).contains(&vault.region.len()), "the region is empty or too long")?;
            ensure((1..=SEALED_LEN_MAX).contains(&sealed_key.len()), "the sealed key is empty or too long")
        }
        ConfigureStorage::DrainVault { name: vault, .. } => name(vault),
        // Inherited vaults have longer names.
        ConfigureStorage::RemoveVault { name } => ensure(name.len() <= TEXT_LEN_MAX, "the name is too long"),
        ConfigureStorage::SetRule { bucket, rule, .. } => {
            if bucket.as_deref().is_some_and(|bucket| !is_bucket_name(bucket)) {
                return Err(Refusal::NoSuchBucket);
            }
            let Some(rule) = rule.as_ref().filter(|rule| **rule != Rule::MEMBERS) else { return Ok(()) };
            ensure(rule.vaults.len() <= VAULTS_MAX, "a placement names at most 64 vaults")?;
            rule.vaults.iter().try_for_each(|vault| name(vault))?;
            let is_repeated = |(at, vault)| rule.vaults[..at].contains(vault);
            ensure(!rule.vaults.iter().enumerate().any(is_repeated), "a vault is named twice")?;
            ensure(rule.data >= 1 && rule.width() <= PIECES_MAX, "a chunk has 1 to 16 copies or shards")?;
            ensure(rule.data == 1 || rule.parity >= 1, "a code needs at least one parity shard")?;
            if let Some(fewest) = rule.min_copies.map(usize::from) {
                ensure(rule.vaults.is_empty(), "a minimum of copies applies only to the disks of the members")?;
                let most = rule.member_copies().unwrap_or(PIECES_MAX);
                ensure(
                    (1..=most).contains(&fewest),
                    "the minimum of copies is at least 1, and at most the number of copies",
                )?;
            }
            let since = if rule.data > 1 { LOGIC_WITH_MEMBER_CODES } else { LOGIC_WITH_SITES };
            if logic >= since && rule.vaults.is_empty() {
                return Ok(());
            }
            ensure(rule.width() <= rule.vaults.len(), "each copy or shard needs a vault of its own")
        }
        ConfigureStorage::Archive { segment, .. }
        | ConfigureStorage::AcceptLoss { segment, .. }
        | ConfigureStorage::InheritSegment { segment, .. } => archive::check(segment),
        ConfigureStorage::InheritLedger { group, .. } => inherit::check_group(*group),
        ConfigureStorage::SetLostChunks(chunks) => {
            ensure(chunks.len() <= LOST_CHUNKS_MAX, "the loss of at most 10,000 chunks can be accepted")
        }
        ConfigureStorage::SetMemberPolicy { policy, .. } => {
            let shares = &policy.shares;
            ensure(policy.copies_max >= 2, "the limit of the default copies is at least 2")?;
            ensure(policy.replaced_codes.len() <= PIECES_MAX * PIECES_MAX, "the policy names too many codes")?;
            ensure(shares.len() <= NODES_MAX, "the policy names too many members")?;
            ensure(shares.is_sorted_by(|one, next| one.member < next.member), "the members are not in rising order")?;
            ensure(shares.iter().all(|share| (1..=WEIGHT_MAX).contains(&share.weight)), "a weight is 1 to 1000")
        }
        ConfigureStorage::RecordTakeover(takeover) => {
            let StateSource::Backup { id, parts } = &takeover.source else { return Ok(()) };
            ensure(parts.len() <= types::groups::GROUP_ID_MAX as usize, "the backup has too many parts")?;
            let mut ids = parts.iter().map(|(_, id)| id).chain([id]);
            ensure(ids.all(|id| id.len() <= BACKUP_ID_LEN_MAX), "the ID of a backup is too long")
        }
        ConfigureStorage::SetInlineLimit(len) => {
            ensure(len.is_none_or(|len| len as usize <= INLINE_BODY_LEN_MAX), "the inline limit is over 128 KiB")
        }
        ConfigureStorage::SetRetention(Some(seconds)) => {
            ensure(*seconds >= RETENTION_SECONDS_MIN, "the ledger keeps details for at least an hour")
        }
        ConfigureStorage::SetBackupSource(Some(source)) => {
            let mut urls = source.repository.endpoint.iter().chain([&source.repository.url]);
            ensure(urls.all(|url| (1..=VAULT_URL_LEN_MAX).contains(&url.len())), "a URL has 1 to 1024 bytes")
        }
        ConfigureStorage::Detach | ConfigureStorage::SetRetention(None) | ConfigureStorage::SetBackupSource(None) => {
            Ok(())
        }
    }
}

pub(crate) fn configure(run: &mut Run<'_>, op: &ConfigureStorage) -> Result<Outcome, Stop> {
    // The target of a move copies the rule once, at the start.
    if let ConfigureStorage::SetRule { bucket: Some(bucket), .. } = op
        && run.command.logic >= groups::moves::LOGIC_WITH_KEPT_COPIES
        && let Some(row) = query::bucket(&run.draft, bucket)?
    {
        ensure(row.plan().is_none(), "the bucket is moving; change its placement afterwards, or cancel the move")?;
    }
    apply(run, op)
}

fn apply(run: &mut Run<'_>, op: &ConfigureStorage) -> Result<Outcome, Stop> {
    let mut storage = query::storage(&run.draft)?;
    match op {
        ConfigureStorage::AddVault { vault, sealed_key } => {
            standing::ensure_region(run, &vault.region)?;
            let profile = groups::standing(&run.draft)?.and_then(|standing| standing.profile);
            if let (0, Some(profile)) = (storage.lineage, profile) {
                // A restored root can give this number to another group. With one folder, each would delete the other's pieces.
                storage.lineage = profile.added.timestamp.0;
            }
            add(&mut storage, vault, run)?;
            if storage.sealed_key.is_empty() {
                storage.sealed_key = sealed_key.clone();
            }
        }
        ConfigureStorage::DrainVault { name, force } => drain(&mut storage, name, *force, run)?,
        ConfigureStorage::RemoveVault { name } => {
            let state = storage.vault(name).ok_or_else(|| no_such_vault(name))?.state;
            ensure(state != VaultState::Active, "the vault must be drained first")?;
            storage.vaults.retain(|vault| vault.spec.name != *name);
        }
        ConfigureStorage::SetRule { bucket, rule, force } => {
            if let Some(rule) = rule {
                check_rule(&storage, rule, *force, "the placement")?;
                // At most 105 codes fit into 16 shards.
                if let Some(code) = rule.member_code().filter(|code| !storage.codes().contains(code)) {
                    storage.codes.get_or_insert_default().push(code);
                }
            }
            match (bucket, rule) {
                (None, rule) => storage.default = rule.clone(),
                (Some(bucket), rule) => {
                    // A rule may have outlived its bucket.
                    if query::rule(&run.draft, bucket)?.is_none() {
                        bucket_row(&run.draft, bucket)?.admits(None)?;
                    }
                    match rule {
                        Some(rule) => run.draft.put_row(key::rule(bucket), &RuleRow { rule: rule.clone() }),
                        None => run.draft.delete(Table::Catalog, key::rule(bucket)),
                    }
                }
            }
        }
        ConfigureStorage::Detach => detach(&mut storage, run)?,
        // No rule changes, so the generation stays.
        ConfigureStorage::Archive { segment, replaces } => return archive::put(run, segment, *replaces, false),
        ConfigureStorage::InheritLedger { group, lineage, closing: None } => {
            return inherit::begin(run, *group, *lineage);
        }
        ConfigureStorage::InheritLedger { group, lineage, closing: Some(closing) } => {
            return inherit::close(run, *group, *lineage, closing);
        }
        ConfigureStorage::InheritSegment { segment, lineage, entries } => {
            return inherit::extend(run, segment, *lineage, *entries);
        }
        // The new generation begins a repair pass, whose report no longer counts the lost body.
        ConfigureStorage::AcceptLoss { segment, replaces } => _ = archive::put(run, segment, *replaces, true)?,
        ConfigureStorage::SetLostChunks(chunks) => run.draft.put_row(key::LOST_CHUNKS, &LostChunksRow(chunks.clone())),
        ConfigureStorage::SetMemberPolicy { policy, generation } => {
            ensure(*generation == storage.generation, "the storage settings have changed meanwhile")?;
            storage.member_policy = Some(((**policy).clone(), run.timestamp));
        }
        ConfigureStorage::RecordTakeover(takeover) => {
            run.draft.put_row(key::TAKEOVER, &TakeoverRow { at: run.timestamp, takeover: (**takeover).clone() });
            return Ok(Outcome::Done);
        }
        ConfigureStorage::SetInlineLimit(len) => storage.inline_limit = *len,
        ConfigureStorage::SetRetention(seconds) => archive::set_retention(run, &mut storage, *seconds),
        ConfigureStorage::SetBackupSource(source) => storage.backup = source.as_deref().cloned(),
    }
    storage.generation += 1;
    run.draft.put_row(key::storage(), &storage);
    Ok(Outcome::Done)
}

/// Gives an arriving bucket the rule that it has in its source, unless it has one here. Vaults are matched by name.
pub(super) fn inherit_rule(run: &mut Run<'_>, bucket: &str, rule: &Rule) -> Result<(), Stop> {
    if query::rule(&run.draft, bucket)?.is_some() {
        return Ok(());
    }
    let mut storage = query::storage(&run.draft)?;
    let op = ConfigureStorage::SetRule { bucket: Some(bucket.to_owned()), rule: Some(rule.clone()), force: true };
    check(&op, run.command.logic)?;
    check_rule(&storage, rule, true, "the placement")?;
    if let Some(code) = rule.member_code().filter(|code| !storage.codes().contains(code)) {
        storage.codes.get_or_insert_default().push(code);
    }
    storage.generation += 1;
    run.draft.put_row(key::rule(bucket), &RuleRow { rule: rule.clone() });
    run.draft.put_row(key::storage(), &storage);
    Ok(())
}

/// Removes the rule of a bucket that has left this group.
pub(super) fn forget_rule(run: &mut Run<'_>, bucket: &str) -> Result<(), Stop> {
    if query::rule(&run.draft, bucket)?.is_some() {
        apply(run, &ConfigureStorage::SetRule { bucket: Some(bucket.to_owned()), rule: None, force: false })?;
    } else {
        // This begins a repair pass. Otherwise the group's health would still count the bucket's objects.
        let mut storage = query::storage(&run.draft)?;
        storage.generation += 1;
        run.draft.put_row(key::storage(), &storage);
    }
    Ok(())
}

/// Begins or ends the quarantine of a restored copy. The command that ends it also leaves the source's folders, so no member
/// ever takes those for its own.
pub(super) fn set_quarantine(run: &mut Run<'_>, is_quarantined: bool) -> Result<(), Stop> {
    let mut storage = query::storage(&run.draft)?;
    if storage.quarantine.is_some() == is_quarantined {
        return Ok(());
    }
    if !is_quarantined {
        detach(&mut storage, run)?;
    }
    storage.quarantine = is_quarantined.then(|| run.order(0));
    storage.generation += 1;
    run.draft.put_row(key::storage(), &storage);
    Ok(())
}

fn add(storage: &mut StorageRow, spec: &VaultSpec, run: &Run<'_>) -> Result<(), Stop> {
    if let Some(known) = storage.vaults.iter_mut().find(|vault| vault.spec.name == spec.name) {
        ensure(known.spec == *spec, "a vault of this name exists with other settings")?;
        known.state = VaultState::Active;
        return Ok(());
    }
    let own = || storage.vaults.iter().filter(|vault| vault.state != VaultState::Inherited);
    if let Some(same) = own().find(|vault| (&vault.spec.url, &vault.spec.endpoint) == (&spec.url, &spec.endpoint)) {
        return Err(Refusal::Invalid(format!("the vault {} has this location", same.spec.name)).into());
    }
    ensure(storage.vaults.len() < VAULTS_MAX, "a cluster has at most 64 vaults")?;
    let folder = folder(storage.lineage, &spec.name, run)?;
    storage.vaults.push(VaultRow { spec: spec.clone(), state: VaultState::Active, folder });
    Ok(())
}

/// The vault's name is part of the path, so that two names for one bucket never delete each other's pieces.
fn folder(lineage: u64, name: &str, run: &Run<'_>) -> Result<String, Stop> {
    let genesis = query::genesis(&run.draft)?.map(|row| row.genesis);
    let genesis = genesis.ok_or_else(|| Refusal::Invalid("the group has no first configuration".to_owned()))?;
    let group = genesis.origin.rsplit('/').next().and_then(|group| group.parse::<u32>().ok()).unwrap_or(1);
    Ok(format!("{}-{group}-{lineage:x}/{name}", genesis.cluster))
}

fn drain(storage: &mut StorageRow, name: &str, force: bool, run: &mut Run<'_>) -> Result<(), Stop> {
    storage.vault(name).ok_or_else(|| no_such_vault(name))?;
    let without = |storage: &StorageRow, rule: &Rule, what: &str| {
        let vaults: Vec<String> = rule.vaults.iter().filter(|vault| *vault != name).cloned().collect();
        if vaults.len() == rule.vaults.len() {
            return Ok(None);
        }
        if vaults.len() < rule.width() {
            return Err(Refusal::Invalid(format!("{what} needs {name}; change that placement first")));
        }
        let rule = Rule { vaults, ..*rule };
        check_rule(storage, &rule, force, &format!("without {name}, {what}")).map(|()| Some(rule))
    };
    for (bucket, rule) in query::rules(&run.draft)? {
        if let Some(rule) = without(storage, &rule, &format!("the placement of {bucket}"))? {
            run.draft.put_row(key::rule(&bucket), &RuleRow { rule });
        }
    }
    if let Some(default) = &storage.default
        && let Some(rule) = without(storage, default, "the default placement")?
    {
        storage.default = Some(rule);
    }
    for vault in storage.vaults.iter_mut().filter(|vault| vault.spec.name == name) {
        vault.state = VaultState::Draining;
    }
    Ok(())
}

fn check_rule(storage: &StorageRow, rule: &Rule, force: bool, what: &str) -> Result<(), Refusal> {
    let mut regions = Vec::new();
    for name in &rule.vaults {
        let vault = storage.vault(name).ok_or_else(|| no_such_vault(name))?;
        if vault.state != VaultState::Active {
            return Err(Refusal::Invalid(format!("the vault {name} is draining; add it again to use it")));
        }
        regions.push(vault.spec.region.as_str());
    }
    if force || rule.vaults.is_empty() || rule.survives_region(&regions) {
        return Ok(());
    }
    Err(Refusal::Invalid(format!("{what} would not survive the loss of one region; use more regions, or force it")))
}

/// Keeps each folder as an inherited vault `NAME.GENERATION`, and gives the active vaults new folders.
fn detach(storage: &mut StorageRow, run: &Run<'_>) -> Result<(), Stop> {
    storage.lineage = run.timestamp.0;
    let mut fresh = Vec::new();
    for vault in storage.vaults.iter_mut().filter(|vault| vault.state != VaultState::Inherited) {
        if vault.state == VaultState::Active {
            fresh.push(VaultRow { folder: folder(storage.lineage, &vault.spec.name, run)?, ..vault.clone() });
        }
        vault.spec.name = format!("{}.{}", vault.spec.name, storage.generation);
        vault.state = VaultState::Inherited;
    }
    storage.vaults.extend(fresh);
    Ok(())
}

fn no_such_vault(name: &str) -> Refusal {
    Refusal::Invalid(format!("there is no vault {name}"))
}
