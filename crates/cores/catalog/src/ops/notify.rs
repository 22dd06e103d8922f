//! Changes to notification targets, their progress, and the rules of buckets.

use types::limits::BUCKETS_MAX;
use types::notify::{
    Cursor, NOTE_LEN_MAX, Notify, Progress, RULE_EVENTS_MAX, RULE_SETS_LEN_MAX, RULE_SETS_MAX, RULES_LEN_MAX,
    RULES_MAX, Rule, TARGET_BUCKETS_MAX, TARGET_SEALED_LEN_MAX, TARGETS_MAX, Target, is_target_name,
};
use types::state::{ReadError, StateRead, Table};
use types::{Outcome, Refusal};

use super::replication;
use crate::check::{ensure, is_bucket_name};
use crate::context::{Run, Stop};
use crate::draft::Draft;
use crate::notify::{obsolete, progress, rules};
use crate::rows::notify::{PROGRESS, RULES, RulesRow, TARGET, TargetRow, named, target_key};

pub(crate) fn check(op: &Notify) -> Result<(), Refusal> {
    match op {
        Notify::PutTarget { target, .. } => {
            check_name(&target.name)?;
            replication::check_store(target)?;
            ensure(target.address.len() <= NOTE_LEN_MAX, "the address of the target is too long")?;
            ensure(target.sealed.len() <= TARGET_SEALED_LEN_MAX, "the settings of the target are over 48 KiB")?;
            ensure(target.buckets.len() <= TARGET_BUCKETS_MAX, "a target can be limited to at most 100 buckets")?;
            ensure(target.buckets.iter().all(|bucket| is_bucket_name(bucket)), "a bucket name is not valid")
        }
        Notify::DeleteTarget(name) => check_name(name),
        Notify::Advance(name, progress) => {
            check_name(name)?;
            ensure(progress.trouble.as_ref().is_none_or(|text| text.len() <= NOTE_LEN_MAX), "the reason is too long")
        }
        Notify::Prune(bucket) => ensure(is_bucket_name(bucket), "a bucket name is not valid"),
        Notify::Replicate(op) => replication::check(op),
    }
}

pub(crate) fn check_rules(rules: &[Rule]) -> Result<(), Refusal> {
    ensure(rules.len() <= RULES_MAX, "a bucket has at most 100 notification rules")?;
    ensure(rules.iter().map(Rule::text_len).sum::<usize>() <= RULES_LEN_MAX, "the notification rules are over 32 KiB")?;
    rules.iter().try_for_each(|rule| {
        check_name(&rule.target)?;
        ensure((1..=RULE_EVENTS_MAX).contains(&rule.events.len()), "a notification rule names 1 to 32 events")
    })
}

pub(crate) fn apply(run: &mut Run<'_>, op: &Notify) -> Result<Outcome, Stop> {
    match op {
        Notify::PutTarget { target, start, replaces } => put_target(run, target, *start, *replaces)?,
        Notify::DeleteTarget(name) => {
            run.draft.delete(Table::Catalog, named(TARGET, name));
            run.draft.delete(Table::Catalog, named(PROGRESS, name));
        }
        Notify::Advance(name, new) => {
            // A member that was replaced as the sender may still report, and must not move the cursor back.
            if let Some(old) = progress(&run.draft, name)?.filter(|old| old.cursor.index <= new.cursor.index) {
                let delivered = old.delivered.saturating_add(new.delivered);
                run.draft.put_row(named(PROGRESS, name), &Progress { delivered, ..new.clone() });
            }
        }
        Notify::Prune(bucket) => {
            let row = rules(&run.draft, bucket)?;
            store_pruned(run, bucket, row)?;
        }
        Notify::Replicate(op) => replication::apply(run, op)?,
    }
    Ok(Outcome::Done)
}

/// Replaces the rules of a bucket. Removing all rules is never refused, because the deletion of a bucket does that.
pub(super) fn set_rules(run: &mut Run<'_>, bucket: &str, new: &[Rule]) -> Result<(), Stop> {
    for rule in new {
        let target = run.draft.row::<TargetRow>(&named(TARGET, &rule.target))?;
        if !target.is_some_and(|row| row.target.store.is_none() && row.target.accepts(bucket)) {
            let reason = format!(
                "this bucket has no notification target {}; an administrator defines one with `entangle target add`",
                rule.target
            );
            return Err(Refusal::Invalid(reason).into());
        }
    }
    let mut row = rules(&run.draft, bucket)?;
    if row.current() == new {
        return Ok(());
    }
    if !new.is_empty() {
        let is_full = row.0.is_empty() && run.draft.count(RULES, BUCKETS_MAX)? >= BUCKETS_MAX;
        let kept = &row.0[obsolete(&run.draft, &row)?..];
        let len: usize = kept.iter().flat_map(|(_, rules)| rules).chain(new).map(Rule::text_len).sum();
        ensure(
            !is_full && kept.len() < RULE_SETS_MAX && len <= RULE_SETS_LEN_MAX,
            "too many earlier notification rules have undelivered events; try again when their targets have caught up",
        )?;
    }
    row.0.push((run.order(0), new.to_vec()));
    store_pruned(run, bucket, row)
}

/// Replaces the rules of a bucket with those that the root has accepted. They cannot be refused, so at the limits the oldest rule
/// sets are dropped, together with their undelivered events.
pub(super) fn copy_rules(run: &mut Run<'_>, bucket: &str, new: &[Rule]) -> Result<(), Stop> {
    let mut row = rules(&run.draft, bucket)?;
    if row.current() == new {
        return Ok(());
    }
    row.0.push((run.order(0), new.to_vec()));
    let len = |row: &RulesRow| row.0.iter().flat_map(|(_, rules)| rules).map(Rule::text_len).sum::<usize>();
    while row.0.len() > RULE_SETS_MAX || (row.0.len() > 1 && len(&row) > RULE_SETS_LEN_MAX) {
        row.0.remove(0);
    }
    store_pruned(run, bucket, row)
}

/// Begins a new set with the same rules. The sets before it are obsolete once the events so far are sent.
pub(super) fn repeat_rules(run: &mut Run<'_>, bucket: &str) -> Result<(), Stop> {
    let mut row = rules(&run.draft, bucket)?;
    let len: usize = row.0.iter().flat_map(|(_, rules)| rules).chain(row.current()).map(Rule::text_len).sum();
    if row.current().is_empty() || row.0.len() >= RULE_SETS_MAX || len > RULE_SETS_LEN_MAX {
        return Ok(());
    }
    row.0.push((run.order(0), row.current().to_vec()));
    store_pruned(run, bucket, row)
}

/// Gives a copied target its progress in this group, or removes the progress of a target that is gone.
pub(super) fn follow_target(draft: &mut Draft<'_>, name: &str, start: Cursor) -> Result<(), ReadError> {
    if draft.get(Table::Catalog, &target_key(name))?.is_none() {
        draft.delete(Table::Catalog, named(PROGRESS, name));
    } else if progress(draft, name)?.is_none() {
        draft.put_row(named(PROGRESS, name), &Progress { cursor: start, ..Progress::default() });
    }
    Ok(())
}

fn put_target(run: &mut Run<'_>, target: &Target, start: Cursor, replaces: bool) -> Result<(), Stop> {
    let place = named(TARGET, &target.name);
    if let Some(old) = run.draft.row::<TargetRow>(&place)? {
        ensure(replaces, "a target with this name exists")?;
        let is_same_kind = old.target.store.is_some() == target.store.is_some();
        ensure(is_same_kind, "a store and a receiver of events cannot replace each other")?;
    } else {
        ensure(run.draft.count(TARGET, TARGETS_MAX)? < TARGETS_MAX, "a cluster has at most 32 targets")?;
        run.draft.put_row(named(PROGRESS, &target.name), &Progress { cursor: start, ..Progress::default() });
    }
    let row = TargetRow { order: run.order(0), target: target.clone() };
    run.draft.put_row(place, &row);
    Ok(())
}

fn store_pruned(run: &mut Run<'_>, bucket: &str, mut row: RulesRow) -> Result<(), Stop> {
    let obsolete = obsolete(&run.draft, &row)?;
    row.0.drain(..obsolete);
    if row.0.is_empty() {
        run.draft.delete(Table::Catalog, named(RULES, bucket));
    } else {
        run.draft.put_row(named(RULES, bucket), &row);
    }
    Ok(())
}

fn check_name(name: &str) -> Result<(), Refusal> {
    ensure(is_target_name(name), "the name of a target has 1 to 64 letters, digits, hyphens and underscores")
}
