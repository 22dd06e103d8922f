//! Checks that the simulation can take out. Each is undone from outside, by changing a row or a message, so the catalog has no switch.

use core::str::FromStr;

use catalog::groups;
use catalog::rows::{BucketRow, GroupRow, ShardState, StandingRow};
use catalog::testing::{RecoveryPart, bucket_in, bucket_write, group_write, standing_write};
use catalog::testing::{copied, known_stamp, mark_deletion, recovery_deletion, recovery_without, recovery_write};
use types::groups::{Adoption, Delivery, GroupOp, Item, Offer, Phase, Position, Report, Stamp, Subject, Value};
use types::{GroupId, Op, Outcome};

use super::check::{CHANGED, EARLY_EVENT, FOREIGN, MISSING, NO_BODY, OUT_OF_ORDER};
use super::check::{DELETED, OLD_OBJECT, REVOKED, SNAPSHOTS, TWO_OWNERS, UNEXPECTED_ORPHAN};
use super::check::{FORGOTTEN_SECRET, LOST_BUCKET, REVIVED, UNAWAITED, UNDONE, WENT_BACK, WITHDRAWN_RULE};
use super::site::{GROUPS, Site, read};

macro_rules! mutants {
    ($($(#[$doc:meta])* $name:ident = $text:literal, $shows_as:ident;)*) => {
        /// A check of the exchange that is taken out.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Mutant {
            $($(#[$doc])* $name,)*
        }

        impl Mutant {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The name on a command line.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }

            /// Words of the failure by which it must be found.
            #[must_use]
            pub fn shows_as(self) -> &'static str {
                match self {
                    $(Self::$name => $shows_as,)*
                }
            }
        }
    };
}

mutants! {
    /// The root acknowledges a revocation without waiting.
    AckWithoutWaiting = "ack-without-waiting", REVOKED;
    /// The root waits only if the command has changed something, and not for a retry.
    RetryWithoutWaiting = "retry-without-waiting", REVOKED;
    /// A group applies a delivery that does not follow its position.
    IgnorePosition = "ignore-position", REVOKED;
    /// The first page of a full copy counts as a confirmation.
    ConfirmPartialCopy = "confirm-partial-copy", REVOKED;
    /// A group that is behind its outbox continues with the entries that are left.
    IgnoreOverflow = "ignore-overflow", REVOKED;
    /// Members that a restore has replaced may still confirm.
    NoFence = "no-fence", REVOKED;
    /// A restored group serves before it has copied the root's rows.
    ServeStale = "serve-stale", REVOKED;
    /// A restored root keeps its term and its generation, and so recovers nothing.
    KeepTerm = "keep-term", WENT_BACK;
    /// A group returns to a root of an earlier generation.
    IgnoreGeneration = "ignore-generation", WENT_BACK;
    /// A restored root does not wait for a silent group.
    ForgetGroup = "forget-group", WENT_BACK;
    /// A restored root keeps the rows of its backup.
    IgnoreOffer = "ignore-offer", WENT_BACK;
    /// A restored root keeps the rows that a group lacks.
    IgnoreAbsence = "ignore-absence", WENT_BACK;
    /// A restored root takes the rows of the group that reports last.
    IgnoreStamps = "ignore-stamps", WENT_BACK;
    /// A group that is catching up offers all its rows as of its floor.
    IgnoreMarks = "ignore-marks", WENT_BACK;
    /// A group still follows the replaced root after it has offered its rows.
    NoPledge = "no-pledge", WENT_BACK;
    /// A second restore takes the new terms of the first for changes that the groups have seen.
    RaiseFloor = "raise-floor", WENT_BACK;
    /// A restored root takes no bucket that its backup lacks.
    IgnoreNewBuckets = "ignore-new-buckets", LOST_BUCKET;
    /// A restored root keeps the buckets that their groups have deleted.
    KeepDeleted = "keep-deleted", REVIVED;
    /// A root takes no bucket from a group that it has skipped.
    IgnoreLateOffer = "ignore-late-offer", LOST_BUCKET;
    /// A waiting root executes the changes of clients.
    ChangeWhileWaiting = "change-while-waiting", UNDONE;
    /// A waiting root does not mark the key that its own node adds.
    UnmarkedKey = "unmarked-key", UNDONE;
    /// A root that has continued does not mark the buckets that clients change.
    UnmarkedBucket = "unmarked-bucket", UNDONE;
    /// A root that knows no group does not mark the keys and roles that clients change.
    UnmarkedAlone = "unmarked-alone", UNDONE;
    /// A root takes keys and roles from a group that it has skipped.
    TakeLateRows = "take-late-rows", UNDONE;
    /// A restored root takes a key or a role that a newer group has deleted.
    ForgetHeard = "forget-heard", WENT_BACK;
    /// A restored root takes a bucket that a newer group has deleted.
    ForgetDeletion = "forget-deletion", REVIVED;
    /// A restored root deletes a moved bucket that a group lacks because another root did not know of the move.
    CompareGenerations = "compare-generations", LOST_BUCKET;
    /// A restored root keeps its own earlier bucket in place of a group's newer one.
    KeepEarlierBucket = "keep-earlier-bucket", LOST_BUCKET;
    /// A restored root takes the open bucket of a single group only if its stamp is newer.
    IgnoreServedBucket = "ignore-served-bucket", LOST_BUCKET;
    /// A skipped group's offer deletes a bucket that other groups have served since the skip.
    DeleteLate = "delete-late", DELETED;
    /// A restored root prefers its own row of a bucket to an owner's row with the same stamp.
    IgnoreOwnersTie = "ignore-owners-tie", WENT_BACK;
    /// A root's newer settings turn off the versioning that a skipped group has.
    DropProtection = "drop-protection", WENT_BACK;
    /// A root lets clients change the bucket of a skipped group.
    ChangeOwedBucket = "change-owed-bucket", WENT_BACK;
    /// A second restore forgets how old the buckets of a skipped group are.
    ForgetOwedBuckets = "forget-owed-buckets", WENT_BACK;
    /// A rescued root does not wait for a group that only another group's map has.
    IgnoreUnknownGroup = "ignore-unknown-group", UNAWAITED;
    /// A rescued root does not wait for a group that only an offered route has.
    IgnoreUnknownOwner = "ignore-unknown-owner", WENT_BACK;
    /// A rescued root that knows no group takes no keys and roles from one that reports.
    ForgetAlone = "forget-alone", WENT_BACK;
    /// Such a root denies that a key exists, although a group that it has learned of since may still offer it.
    DenyOwedKey = "deny-owed-key", REVOKED;
    /// A root that was restored without groups does not give its generation to its first group.
    ForgetGeneration = "forget-generation", WENT_BACK;
    /// A restored root takes no retired secret from the groups.
    IgnoreRetiredSecrets = "ignore-retired-secrets", FORGOTTEN_SECRET;
    /// A node stores the secret of its environment while the root waits.
    StoreSecretWhileWaiting = "store-secret-while-waiting", FORGOTTEN_SECRET;
    /// A node stores that secret although the root's backup predates the copies of retired secrets.
    StoreSecretAfterOldBackup = "store-secret-after-old-backup", FORGOTTEN_SECRET;
    /// A waiting root accepts the keys of its backup.
    TrustBackupKeys = "trust-backup-keys", REVOKED;
    /// A waiting root accepts them once a restored group has reported.
    TrustRestoredKeys = "trust-restored-keys", REVOKED;
    /// A group serves every key of a bucket in which it has a shard.
    IgnoreShard = "ignore-shard", TWO_OWNERS;
    /// A closed shard keeps serving.
    ServeClosed = "serve-closed", DELETED;
    /// The verdict on a cancelled deletion counts for the next one.
    TrustOldVerdict = "trust-old-verdict", DELETED;
    /// A shard with objects reports that it is closed.
    CloseWithObjects = "close-with-objects", UNEXPECTED_ORPHAN;
    /// A group takes a new bucket for the old one of the same name.
    CompareNamesOnly = "compare-names-only", OLD_OBJECT;
    /// The root's row of a bucket replaces the group's history.
    OverwriteHistory = "overwrite-history", SNAPSHOTS;
    /// The source of a move does not queue changes.
    SkipQueue = "move-skip-queue", CHANGED;
    /// The source keeps serving a frozen span.
    NoFreeze = "move-no-freeze", CHANGED;
    /// The source gives a span away as of a freeze that has ended.
    GiveAfterThaw = "move-give-after-thaw", CHANGED;
    /// The target stores a page that does not follow its bookmark.
    IgnoreBookmark = "move-ignore-bookmark", MISSING;
    /// The target serves as soon as its copy is complete.
    ServeEarly = "move-serve-early", TWO_OWNERS;
    /// The target serves before its clock has passed the freeze.
    IgnoreClock = "move-ignore-clock", OUT_OF_ORDER;
    /// A group does not tell a restored root of the routes that it has lost.
    ForgetRoute = "move-forget-route", CHANGED;
    /// A restored group serves keys whose rows it lacks.
    ServeMissing = "move-serve-missing", CHANGED;
    /// A group erases a key while it moves.
    EraseDuringMove = "move-erase-meanwhile", CHANGED;
    /// The target drops a complete copy when the root cancels the move.
    DropCompleteCopy = "move-drop-complete-copy", MISSING;
    /// Listings show the rows that a move has brought or left.
    ShowHidden = "move-show-hidden", FOREIGN;
    /// Garbage collection ignores the bodies that a move has pinned.
    IgnorePins = "move-ignore-pins", NO_BODY;
    /// A restored root takes writes before every group has reported.
    WriteUnheard = "move-write-unheard", TWO_OWNERS;
    /// A restored source still claims the handover that it had decided before its backup.
    KeepGiven = "move-keep-given", MISSING;
    /// A restored group claims the routes in its backup, although other restores have undone those moves.
    TrustRestored = "move-trust-restored", TWO_OWNERS;
    /// A restored group takes writes before every other group has reported to a restored root.
    WriteUnsure = "move-write-unsure", TWO_OWNERS;
    /// The lifecycle rules of the root's backup follow a bucket into the skipped group to which it has moved.
    KeepRestoredLifecycle = "move-keep-restored-lifecycle", WITHDRAWN_RULE;
    /// The target sends its events without waiting for those of the source.
    SettleEarly = "move-settle-early", EARLY_EVENT;
}

impl FromStr for Mutant {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL.iter().copied().find(|mutant| mutant.name() == text).ok_or_else(|| {
            let names: Vec<&str> = Self::ALL.iter().map(|mutant| mutant.name()).collect();
            format!("no such mutant; there are {}", names.join(", "))
        })
    }
}

impl Mutant {
    /// Whether only a run about moves shows it.
    #[must_use]
    pub fn is_of_moves(self) -> bool {
        self.name().starts_with("move-")
    }

    /// Changes a report before the root looks at it.
    pub(super) fn on_report(self, root: &Site, report: &mut Report) {
        let row = root.group_row(report.group);
        match self {
            Self::NoFence if root.knows(report.group) => report.founder = row.fence,
            Self::IgnoreGeneration if report.position.term.generation > row.outbox.term.generation => {
                report.position = Position::default();
            }
            Self::IgnoreOverflow => report.position.sequence = report.position.sequence.max(row.outbox.floor()),
            _ => {}
        }
    }

    /// Changes a report before the root records it.
    pub(super) fn on_confirm(self, root: &Site, report: &mut Report) {
        match self {
            Self::ConfirmPartialCopy if matches!(report.position.phase, Phase::After(_)) => {
                report.position.phase = Phase::Complete;
            }
            Self::TrustOldVerdict => {
                let pending = root.buckets().into_iter().find_map(|(_, row)| row.hosting?.task);
                for (verdict, task) in report.verdicts.iter_mut().zip(pending) {
                    verdict.task = task.order;
                }
            }
            Self::CloseWithObjects => {
                let not_empty = Outcome::Refused(types::Refusal::BucketNotEmpty);
                for verdict in report.verdicts.iter_mut().filter(|verdict| verdict.outcome == not_empty) {
                    verdict.outcome = Outcome::Done;
                }
            }
            _ => {}
        }
    }

    /// Executes a client's change at the root, which does not see the reason to refuse it.
    pub(super) fn execute_change(self, root: &mut Site, op: Op) -> Outcome {
        let recovery = read(recovery_write(&root.state));
        let owing: Vec<GroupRow> =
            GROUPS[1..].iter().map(|group| root.group_row(*group)).filter(|row| row.owes_rows.is_some()).collect();
        match self {
            // The root takes such a key from its own node anyway.
            Self::ChangeWhileWaiting if root.is_recovering() && !matches!(op, Op::PutAccessKey(_)) => {
                root.write(recovery_deletion());
                let outcome = root.execute(op);
                root.write(recovery);
                outcome
            }
            Self::ChangeOwedBucket | Self::DenyOwedKey
                if (self == Self::DenyOwedKey) == matches!(op, Op::DeleteAccessKey(_)) =>
            {
                owing.iter().for_each(|row| root.write(group_write(&GroupRow { owes_rows: None, ..row.clone() })));
                let outcome = root.execute(op);
                for GroupRow { profile, owes_rows, .. } in owing {
                    root.write(group_write(&GroupRow { owes_rows, ..root.group_row(profile.group) }));
                }
                outcome
            }
            _ => root.execute(op),
        }
    }

    /// Changes the rows of the root after a client has changed a subject.
    pub(super) fn after_client_change(self, root: &mut Site, subject: &Subject) {
        let is_bucket = matches!(subject, Subject::Bucket(_));
        let is_unmarked = match self {
            Self::UnmarkedKey => root.is_recovering(),
            Self::UnmarkedBucket => is_bucket,
            Self::UnmarkedAlone => !is_bucket && !root.is_recovering(),
            _ => false,
        };
        if is_unmarked {
            root.write(mark_deletion(subject));
        }
    }

    /// Changes the rows of a root after its takeover.
    pub(super) fn after_takeover(self, root: &mut Site) {
        match self {
            Self::ForgetAlone if !root.is_recovering() => root.write(recovery_deletion()),
            Self::ForgetOwedBuckets => {
                root.buckets().into_iter().for_each(|(name, _)| root.write(mark_deletion(&Subject::Bucket(name))));
            }
            _ => {}
        }
    }

    /// Changes the rows of a restored root before it executes a page.
    pub(super) fn before_offer(self, root: &mut Site, page: &Adoption) {
        let forgotten = match self {
            Self::TakeLateRows => Some(RecoveryPart::Continued),
            Self::ForgetHeard => Some(RecoveryPart::Heard),
            Self::ForgetDeletion => Some(RecoveryPart::HeardBuckets),
            _ => None,
        };
        if let Some(part) = forgotten {
            root.write(read(recovery_without(&root.state, part)));
        }
        if self == Self::DeleteLate && !root.is_recovering() {
            delete_as_if_waiting(root, page);
        }
    }

    /// Changes a page before a restored root executes it.
    pub(super) fn on_offer(self, root: &Site, page: &mut Adoption) {
        let Adoption { items, offer: Some(offer), .. } = page else { return };
        let newest = Some(Stamp { generation: page.report.position.term.generation, change: root.last_order() });
        let hides_buckets = match self {
            Self::IgnoreNewBuckets | Self::ForgetRoute => true,
            Self::IgnoreLateOffer => !root.is_recovering(),
            _ => false,
        };
        for (item, stamp) in items.iter_mut().zip(&mut offer.stamps) {
            let (own, offered) = match &item.subject {
                Subject::Bucket(name) => (root.bucket(name), bucket_in(item)),
                _ => (None, None),
            };
            let is_same = own.as_ref().zip(offered.as_ref()).map(|(own, offered)| own.created == offered.created);
            let is_hidden = match &item.subject {
                Subject::Bucket(_) if self == Self::KeepEarlierBucket => is_same == Some(false),
                Subject::Bucket(_) => hides_buckets && (self == Self::ForgetRoute || own.is_none()),
                Subject::RetiredSecret(..) => self == Self::IgnoreRetiredSecrets,
                _ => false,
            };
            if is_hidden {
                (*stamp, item.rows) = (None, vec![Value::default(); item.rows.len()]);
            }
            self.on_offered_bucket(root, page.report.group, item, stamp);
            if let (Self::DropProtection, Some(own), Some(offered)) = (self, own, offered)
                && is_same == Some(true)
                && !root.is_recovering()
            {
                let unprotected = BucketRow { versioning: own.versioning, lock: own.lock, ..offered };
                item.rows[0].0 = bucket_write("", &unprotected).value.unwrap_or_default();
            }
        }
        match self {
            Self::IgnoreOffer => (offer.floor, offer.stamps) = (None, vec![None; items.len()]),
            Self::IgnoreAbsence => offer.floor = None,
            Self::IgnoreStamps => (offer.floor, offer.stamps) = (newest, vec![newest; items.len()]),
            Self::IgnoreMarks => offer.stamps.fill(offer.floor),
            Self::KeepDeleted => offer.has_all_buckets = false,
            Self::TrustRestoredKeys => offer.has_all_buckets = true,
            Self::CompareGenerations => offer_absence_in_known_generation(root, items, offer),
            _ => {}
        }
    }

    /// Changes an offered bucket whose stamp is not newer than the root's, so that no exception applies to it.
    fn on_offered_bucket(self, root: &Site, group: GroupId, item: &mut Item, stamp: &mut Option<Stamp>) {
        let (Subject::Bucket(name), Some(offered)) = (&item.subject, bucket_in(item)) else { return };
        let (own, known) = (root.bucket(name), read(known_stamp(&root.state, &item.subject)));
        if known.is_some() && *stamp > known {
            return;
        }
        match (self, own) {
            (Self::IgnoreServedBucket, None) => item.rows.fill(Value::default()),
            (Self::IgnoreOwnersTie, Some(own)) if own.created == offered.created => *stamp = None,
            (Self::KeepRestoredLifecycle, Some(own)) if own.route().is_none_or(|route| !route.has(group)) => {
                let owner = own.route().map_or(GroupId::ROOT, |route| route.groups()[0]);
                let restored = read(copied(&root.state, item.subject.clone(), owner));
                if let ([.., lifecycle, _], [.., kept, _]) = (&mut item.rows[..], &restored.rows[..]) {
                    lifecycle.clone_from(kept);
                }
            }
            _ => {}
        }
    }

    /// Changes the rows of a group before it executes the delivery for a report.
    pub(super) fn before_delivery(self, site: &mut Site, report: &Report, delivery: &Delivery) {
        match self {
            Self::IgnorePosition => {
                let mut standing = site.standing();
                (standing.step, standing.position) = (report.step, report.position.clone());
                site.write(standing_write(&standing));
            }
            Self::IgnoreGeneration if site.standing().position.term.generation > delivery.term.generation => {
                site.write(standing_write(&StandingRow { position: Position::default(), ..site.standing() }));
            }
            Self::CompareNamesOnly => {
                for item in &delivery.items {
                    let (Subject::Bucket(name), Some(sent)) = (&item.subject, bucket_in(item)) else { continue };
                    if let Some(mut row) = site.bucket(name) {
                        row.created = sent.created;
                        site.write(bucket_write(name, &row));
                    }
                }
            }
            _ => {}
        }
    }

    /// Changes the rows of a group after a delivery or a restore.
    pub(super) fn after_change(self, site: &mut Site) {
        for (name, mut row) in site.buckets() {
            let Some(hosting) = &mut row.hosting else { continue };
            match self {
                Self::IgnoreShard => hosting.route.shards.iter_mut().for_each(|shard| shard.group = site.group),
                Self::ServeClosed if hosting.state == ShardState::Closed => hosting.state = ShardState::Open,
                Self::CloseWithObjects if hosting.task.is_some() => hosting.state = ShardState::Closed,
                Self::ServeStale => hosting.is_stale = false,
                Self::OverwriteHistory => row.history = None,
                _ => continue,
            }
            site.write(bucket_write(&name, &row));
        }
        if let (Self::ServeStale, Ok(Some(mut standing))) = (self, groups::standing(&site.state)) {
            standing.is_stale = false;
            site.write(standing_write(&standing));
        }
    }
}

/// Lets a root that has continued execute the absent buckets of a page as if it still waited for the page's group.
fn delete_as_if_waiting(root: &mut Site, page: &Adoption) {
    let Some(offer) = &page.offer else { return };
    let until = groups::recovery::continues_after(page);
    for (name, _) in root.buckets() {
        let subject = Subject::Bucket(name);
        let is_covered =
            Some(&subject) > offer.page.after.as_ref() && until.as_ref().is_none_or(|until| subject <= *until);
        let offered = page.items.iter().zip(&offer.stamps).find(|(item, _)| item.subject == subject);
        if !is_covered || offered.is_some_and(|(item, _)| bucket_in(item).is_some()) {
            continue;
        }
        let mut absent = read(copied(&root.state, subject, page.report.group));
        absent.rows.fill(Value::default());
        // Without a floor, the page says nothing of any other subject.
        let mut single = offer.clone();
        single.stamps = vec![offered.map_or(offer.floor, |(_, stamp)| *stamp)];
        (single.floor, single.page.is_last) = (None, false);
        let recovery = read(recovery_write(&root.state));
        root.write(read(recovery_without(&root.state, RecoveryPart::Continued)));
        root.execute(GroupOp::Adopt(Box::new(Adoption { items: vec![absent], offer: Some(single), ..page.clone() })));
        root.write(recovery);
    }
}

/// Adds the root's buckets that a page lacks as deletions, each with a stamp that the root can compare with its own.
fn offer_absence_in_known_generation(root: &Site, items: &mut Vec<Item>, offer: &mut Offer) {
    for (name, _) in root.buckets() {
        let subject = Subject::Bucket(name);
        let Err(at) = items.binary_search_by(|item| item.subject.cmp(&subject)) else { continue };
        let is_covered = Some(&subject) > offer.page.after.as_ref() && (offer.page.is_last || at < items.len());
        let known = read(known_stamp(&root.state, &subject)).filter(|known| is_covered && offer.floor > Some(*known));
        let Some(mut stamp) = known else { continue };
        stamp.change.item += 1;
        let mut item = read(copied(&root.state, subject, GroupId::ROOT));
        item.rows.fill(Value::default());
        items.insert(at, item);
        offer.stamps.insert(at, Some(stamp));
    }
}
