//! Facts: what the ledger is told of a command. Names and words are cut to what a side record can hold; only
//! a command that is refused for its length has any that are longer.

use types::backups::ScheduleChange;
use types::command::{Command, CopyObject, Op, Operate, PutObject, Told, Versioning};
use types::fact::{Effect, Fact, FactDetail, FactKind, FactOutcome, Left};
use types::groups::{GroupOp, MoveStep, RowPage};
use types::history::Change;
use types::identity::IdentityChange;
use types::limits::{ACCESS_KEY_LEN_MAX, BUCKET_NAME_LEN_MAX, ERASE_ENTRIES_MAX, ETAG_LEN_MAX, KEY_LEN_MAX};
use types::notify::Notify;
use types::object::Checksum;
use types::outcome::{Aborted, Part};
use types::replication::{Progress, Replicate, Step};
use types::storage::ConfigureStorage;
use types::transaction::{Compare, Operation};
use types::{OrderKey, Refusal};

use crate::condition;
use crate::logic::{LOGIC_WITH_EFFECTS, LOGIC_WITH_REVERSIBLE_HISTORY, principal_len_max};
use crate::rows::{self, ObjectRow};

/// The fact of a whole command, as if it were applied; execution adds what it finds. For a multi-delete it
/// speaks of the first key, and counts only when nothing is deleted ([`of_item`] makes the others). The fact of a
/// put lacks its names until [`name_put`].
pub(crate) fn of(command: &Command, order: OrderKey) -> Fact {
    let principal = match command.op {
        Op::PutObject(_) => String::new(),
        _ => clip(&command.principal, principal_len_max(command)),
    };
    let mut fact = Fact {
        order,
        kind: kind(&command.op),
        outcome: FactOutcome::Applied,
        salt: command.salt,
        bucket: String::new(),
        key: String::new(),
        detail: FactDetail { principal, ..FactDetail::default() },
    };
    describe(&mut fact, command);
    fact
}

/// Moves the principal, the bucket and the key of an executed put into its fact. Does nothing for other commands.
pub(crate) fn name_put(fact: &mut Fact, command: Command) {
    let principal_max = principal_len_max(&command);
    let Op::PutObject(put) = command.op else { return };
    let clipped = |text: String, len_max: usize| if text.len() <= len_max { text } else { clip(&text, len_max) };
    fact.detail.principal = clipped(command.principal, principal_max);
    (fact.bucket, fact.key) = (clipped(put.bucket, BUCKET_NAME_LEN_MAX), clipped(put.key, KEY_LEN_MAX));
}

/// The fact of one operation of a transaction.
pub(crate) fn of_operation(whole: &Fact, order: OrderKey, operation: &Operation) -> Fact {
    let detail = FactDetail { principal: whole.detail.principal.clone(), ..FactDetail::default() };
    let mut fact = Fact { order, detail, ..whole.clone() };
    match operation {
        Operation::Put(op) => {
            fact.kind = FactKind::Put;
            (fact.bucket, fact.key) = names(&op.bucket, &op.key);
            describe_put(&mut fact, op);
        }
        Operation::Delete { bucket, item } => {
            fact.kind = FactKind::Delete;
            (fact.bucket, fact.key) = names(bucket, &item.key);
        }
        Operation::Copy(op) => {
            fact.kind = FactKind::Copy;
            describe_copy(&mut fact, op);
        }
    }
    fact
}

/// The fact of a transaction tells of a compare.
pub(crate) fn compare(whole: &mut Fact, compare: &Compare) {
    (whole.bucket, whole.key) = names(&compare.bucket, &compare.key);
    whole.detail.condition = condition::words(&compare.condition, "");
}

/// Marks the fact of a transaction of which nothing is done.
pub(crate) fn abort(fact: &mut Fact, aborted: &Aborted, is_condition: bool) {
    refuse(fact, &aborted.refusal);
    if is_condition {
        fact.outcome = FactOutcome::PreconditionFailed;
    }
    let part = match aborted.part {
        Part::Compare(index) => format!("compare {index}"),
        Part::Operation(index) => format!("operation {index}"),
    };
    fact.detail.refusal = fact.detail.refusal.take().map(|words| format!("{part}: {words}"));
}

/// The fact of one item of a multi-delete.
pub(crate) fn of_item(whole: &Fact, order: OrderKey, item: &types::command::DeleteItem) -> Fact {
    let mut fact = Fact { order, key: clip(&item.key, KEY_LEN_MAX), ..whole.clone() };
    fact.detail.condition = condition::words(&item.condition, "");
    fact
}

/// Tells what became of the versions of the key, if the command is one that tells it.
pub(crate) fn tell(fact: &mut Fact, command: &Command, effect: Effect) {
    fact.detail.effect = (command.logic >= LOGIC_WITH_EFFECTS).then_some(effect);
}

/// The effect of a version that is written over the current one.
pub(crate) fn written(versioning: Versioning, before: Option<&ObjectRow>) -> Effect {
    Effect { null: versioning != Versioning::Enabled, had_object: is_object(before), ..Effect::default() }
}

/// The effect of removing a version: `current` is what the key had before, and `left` what it has then.
pub(crate) fn removed(version: &ObjectRow, current: &ObjectRow, left: Option<&ObjectRow>) -> Effect {
    let left = left.filter(|left| is_object(Some(left)));
    Effect {
        null: version.null,
        had_object: is_object(Some(current)),
        is_named: true,
        was_marker: version.marker,
        left: left.map(|row| Left { order: row.order, null: row.null }),
    }
}

fn is_object(current: Option<&ObjectRow>) -> bool {
    current.is_some_and(|row| !row.marker)
}

/// Tells of the contents of an object that a copy or a completion makes.
pub(crate) fn of_content(fact: &mut Fact, row: &ObjectRow) {
    fact.detail.len = Some(row.len);
    fact.detail.digest = Some(row.digest);
    fact.detail.etag = Some(row.etag());
    of_plain(&mut fact.detail, row.encrypted, row.checksum.as_ref());
}

/// Of encrypted bytes, the checksum is all that the holder of the plain ones can compare.
fn of_plain(detail: &mut FactDetail, encrypted: bool, checksum: Option<&Checksum>) {
    detail.encrypted = encrypted;
    // Of a command that is refused it may be anything.
    let fits = |sum: &&Checksum| sum.value.len() == sum.algorithm.value_len();
    detail.checksum = checksum.filter(|_| encrypted).filter(fits).cloned();
}

/// Removes what a fact says about its object, where an erasure would not look: in another group, or after the erasure.
pub(crate) fn conceal(fact: &mut Fact) {
    fact.key.clear();
    let FactDetail { principal, refusal, original, .. } = core::mem::take(&mut fact.detail);
    fact.detail = FactDetail { principal, refusal, original, ..FactDetail::default() };
}

/// Marks a fact as refused.
pub(crate) fn refuse(fact: &mut Fact, refusal: &Refusal) {
    fact.outcome = FactOutcome::Refused;
    fact.detail.refusal = Some(refusal_words(refusal));
}

/// Marks a fact as refused because a condition does not hold.
pub(crate) fn fail(fact: &mut Fact, refusal: &Refusal) {
    refuse(fact, refusal);
    fact.outcome = FactOutcome::PreconditionFailed;
}

/// Marks a fact as a retry.
pub(crate) fn replay(fact: &mut Fact, original: OrderKey) {
    fact.outcome = FactOutcome::Replayed;
    fact.detail.original = Some(original);
}

fn kind(op: &Op) -> FactKind {
    match op {
        Op::Genesis(_) => FactKind::Genesis,
        Op::CreateBucket(_) => FactKind::BucketCreate,
        Op::DeleteBucket(_) => FactKind::BucketDelete,
        Op::SetVersioning(_) | Op::ConfigureBucket(_) | Op::ConfigureStorage(_) | Op::Notify(_) => {
            FactKind::BucketConfigure
        }
        Op::History(_) | Op::Group(_) => FactKind::BucketConfigure,
        Op::ChangeObject(_) => FactKind::ObjectChange,
        Op::PutObject(_) | Op::Batch(_) => FactKind::Put,
        Op::DeleteObjects(_) => FactKind::Delete,
        Op::CopyObject(_) => FactKind::Copy,
        // Not a kind of its own, which verifiers of earlier releases would refuse.
        Op::Autopilot(_) => FactKind::ZonePut,
        Op::CreateUpload(_) => FactKind::UploadCreate,
        Op::UploadPart(_) => FactKind::UploadPart,
        Op::CompleteUpload(_) => FactKind::Complete,
        Op::AbortUpload(_) => FactKind::UploadAbort,
        Op::PutAccessKey(_) => FactKind::KeyPut,
        Op::DeleteAccessKey(_) => FactKind::KeyDelete,
        Op::ChangeIdentity(op) if matches!(**op, IdentityChange::DeleteRole(_) | IdentityChange::DeleteKmsKey(_)) => {
            FactKind::KeyDelete
        }
        Op::ChangeIdentity(_) => FactKind::KeyPut,
        Op::PutNode(_) | Op::AdmitNode(_) => FactKind::NodePut,
        Op::BeginEpoch(_) => FactKind::EpochBegin,
        Op::Operate(Operate::RevokeGatewayToken(_)) => FactKind::KeyDelete,
        Op::Operate(_) => FactKind::NodePut,
        Op::Barrier => FactKind::Barrier,
        Op::PutZone(_) => FactKind::ZonePut,
        Op::Transact(_) => FactKind::Transact,
        Op::Erase(_) => FactKind::Erase,
    }
}

fn describe(fact: &mut Fact, command: &Command) {
    let Fact { bucket, key, detail, .. } = fact;
    match &command.op {
        Op::Genesis(_) => detail.configuration = configuration(command),
        Op::CreateBucket(op) => {
            *bucket = clip(&op.bucket, BUCKET_NAME_LEN_MAX);
            detail.configuration = configuration(command);
        }
        Op::DeleteBucket(op) => *bucket = clip(&op.bucket, BUCKET_NAME_LEN_MAX),
        Op::SetVersioning(op) => {
            *bucket = clip(&op.bucket, BUCKET_NAME_LEN_MAX);
            detail.configuration = configuration(command);
        }
        Op::ConfigureBucket(op) => {
            *bucket = clip(&op.bucket, BUCKET_NAME_LEN_MAX);
            detail.configuration = configuration(command);
        }
        Op::ChangeObject(op) => {
            (*bucket, *key) = names(&op.bucket, &op.key);
            detail.configuration = configuration(command);
        }
        Op::History(op) => {
            *bucket = clip(&op.bucket, BUCKET_NAME_LEN_MAX);
            // An erasure would not find the name of a key in here.
            detail.configuration = op.keys().is_none().then(|| configuration(&without_secrets(command))).flatten();
        }
        Op::Autopilot(_) => {
            types::command::Autopilot::KEY.clone_into(key);
            detail.configuration = configuration(command);
        }
        Op::Notify(_) => {
            Notify::KEY.clone_into(key);
            detail.configuration = configuration(&without_secrets(command));
        }
        Op::Group(op) => {
            *key = clip(&group_key(op), KEY_LEN_MAX);
            detail.configuration = configuration(&without_secrets(command));
        }
        Op::PutObject(op) => describe_put(fact, op),
        Op::DeleteObjects(op) => {
            (*bucket, *key) = names(&op.bucket, op.items.first().map_or("", |item| item.key.as_str()));
        }
        Op::CopyObject(op) => describe_copy(fact, op),
        Op::Transact(_) => {
            let (first_bucket, first_key) = command.op.first_key().unwrap_or_default();
            (*bucket, *key) = names(first_bucket, first_key);
        }
        Op::CreateUpload(op) => {
            (*bucket, *key) = names(&op.bucket, &op.key);
            detail.upload = Some(fact.order);
        }
        Op::UploadPart(op) => {
            (*bucket, *key) = names(&op.bucket, &op.key);
            detail.upload = Some(op.upload);
            detail.part = Some(op.number);
            detail.len = Some(op.len);
            detail.digest = Some(op.digest);
            detail.etag = Some(rows::hex(&op.md5));
            of_plain(detail, op.sealed_key.is_some(), op.checksum.as_ref());
        }
        Op::CompleteUpload(op) => {
            (*bucket, *key) = names(&op.bucket, &op.key);
            detail.upload = Some(op.upload);
            detail.condition = condition::words(&op.condition, "");
        }
        Op::AbortUpload(op) => {
            (*bucket, *key) = names(&op.bucket, &op.key);
            detail.upload = Some(op.upload);
        }
        // What is erased is not named anew.
        Op::Erase(op) => detail.configuration = op.told.as_ref().map(told_entries),
        Op::PutAccessKey(op) => *key = clip(&op.access_key, ACCESS_KEY_LEN_MAX),
        Op::DeleteAccessKey(op) => *key = clip(&op.access_key, ACCESS_KEY_LEN_MAX),
        Op::ChangeIdentity(op) => {
            *key = clip(&op.name(), ACCESS_KEY_LEN_MAX);
            detail.configuration = configuration(&without_secrets(command));
        }
        Op::PutNode(op) => {
            *key = op.member.replica.to_string();
            detail.configuration = configuration(command);
        }
        Op::Operate(Operate::RevokeGatewayToken(id)) => *key = format!("gateway-token/{id:016x}"),
        Op::Operate(Operate::SetStrict(is_on)) => {
            *key = format!("strict/{}", if *is_on { "on" } else { "off" });
            detail.configuration = configuration(command);
        }
        Op::Operate(Operate::ForgetNode(replica)) => {
            *key = format!("forgotten/{replica}");
            detail.configuration = configuration(command);
        }
        Op::Operate(Operate::SetQkdPolicy(..)) => {
            *key = "qkd".to_owned();
            detail.configuration = configuration(command);
        }
        Op::Operate(Operate::BeginMaintenance { member, .. } | Operate::EndMaintenance(member)) => {
            *key = member.to_string();
            detail.configuration = configuration(command);
        }
        Op::ConfigureStorage(op) => {
            let mut told = command.clone();
            match &mut told.op {
                Op::ConfigureStorage(ConfigureStorage::AddVault { sealed_key, .. }) => sealed_key.clear(),
                Op::ConfigureStorage(ConfigureStorage::SetBackupSource(source)) => {
                    source.iter_mut().for_each(|source| source.sealed_key.clear());
                    *key = "backup-source".to_owned();
                }
                Op::ConfigureStorage(ConfigureStorage::SetMemberPolicy { .. }) => *key = "member-policy".to_owned(),
                Op::ConfigureStorage(ConfigureStorage::RecordTakeover(takeover)) => {
                    *key = "takeover".to_owned();
                    // They may not fit into a side record.
                    if let types::takeover::StateSource::Backup { parts, .. } = &mut takeover.source {
                        parts.clear();
                    }
                }
                Op::ConfigureStorage(ConfigureStorage::SetInlineLimit(_)) => *key = "inline-limit".to_owned(),
                Op::ConfigureStorage(ConfigureStorage::SetRetention(_)) => *key = "ledger/retention".to_owned(),
                Op::ConfigureStorage(ConfigureStorage::AcceptLoss { segment, .. }) => {
                    *key = format!("ledger/loss/{}-{}", segment.first, segment.entries().end);
                    segment.tiles.clear();
                }
                Op::ConfigureStorage(ConfigureStorage::SetLostChunks(chunks)) => {
                    *key = format!("lost-chunks/{}", chunks.len());
                    chunks.clear();
                }
                Op::ConfigureStorage(ConfigureStorage::InheritLedger { group, closing, .. }) => {
                    *key = format!("ledger/inherit/{group}");
                    // The signed texts may not fit into a side record.
                    if let Some(closing) = closing {
                        **closing = types::archive::Closing { size: closing.size, ..Default::default() };
                    }
                }
                Op::ConfigureStorage(
                    ConfigureStorage::Archive { segment, .. } | ConfigureStorage::InheritSegment { segment, .. },
                ) => {
                    *key = format!("ledger/archive/{}-{}", segment.first, segment.entries().end);
                    segment.tiles.clear();
                }
                _ => {}
            }
            if let ConfigureStorage::SetRule { bucket: Some(name), .. } = op {
                *bucket = clip(name, BUCKET_NAME_LEN_MAX);
            }
            detail.configuration = configuration(&told);
        }
        Op::Barrier | Op::Batch(_) => {}
        // Execution finds the number of a node.
        Op::AdmitNode(_) | Op::BeginEpoch(_) => detail.configuration = configuration(command),
        Op::PutZone(op) => {
            *key = clip(&op.zone, KEY_LEN_MAX);
            detail.configuration = configuration(command);
        }
    }
}

fn group_key(op: &GroupOp) -> String {
    match op {
        GroupOp::Add { name, .. } => format!("group/{name}"),
        GroupOp::Found(founding) => format!("group/{}", founding.group),
        GroupOp::Remove { group, .. } | GroupOp::RemoveLost { group, .. } | GroupOp::Resync(group) => {
            format!("group/{group}")
        }
        GroupOp::Drain { group, .. } | GroupOp::Retire { group, .. } | GroupOp::Disinherit { group, .. } => {
            format!("group/{group}")
        }
        GroupOp::BeginBackup(_) => "backup/begin".to_owned(),
        GroupOp::CompleteBackup(..) => "backup/complete".to_owned(),
        GroupOp::Schedule(change) => match **change {
            ScheduleChange::Set { .. } | ScheduleChange::Remove | ScheduleChange::KeepKey => {
                "backup/schedule".to_owned()
            }
            ScheduleChange::RecordKit { .. } => "backup/kit".to_owned(),
            _ => "backup/run".to_owned(),
        },
        GroupOp::Move { bucket, .. } => format!("move/{}", clip(bucket, BUCKET_NAME_LEN_MAX)),
        GroupOp::Confirm(report) => format!("group/{}", report.group),
        GroupOp::Adopt(adoption) => format!("group/{}", adoption.report.group),
        GroupOp::Rejoin { .. } => "groups/rejoin".to_owned(),
        GroupOp::Pledge(_) => "groups/pledge".to_owned(),
        GroupOp::Skip(group) => format!("group/{group}"),
        GroupOp::Quarantine => "quarantine/begin".to_owned(),
        GroupOp::Release => "quarantine/release".to_owned(),
        GroupOp::Deliver { delivery, .. } => format!("group/{}", delivery.profile.group),
        GroupOp::SpendToken { replica, .. } => format!("group/{}", types::GroupId::of(*replica)),
        GroupOp::PutLocation { location, .. } => format!("location/{}", location.name),
        GroupOp::RemoveLocation(name) => format!("location/{name}"),
        GroupOp::Cancel(_) | GroupOp::Restored { .. } | GroupOp::Suspend | GroupOp::Purge(_) => "groups".to_owned(),
    }
}

fn describe_put(fact: &mut Fact, op: &PutObject) {
    fact.detail.len = Some(op.len);
    fact.detail.digest = Some(op.digest);
    fact.detail.etag = Some(rows::hex(&op.md5));
    fact.detail.condition = condition::words(&op.condition, "");
    of_plain(&mut fact.detail, op.sealed_key.is_some(), op.checksum.as_ref());
}

fn describe_copy(fact: &mut Fact, op: &CopyObject) {
    (fact.bucket, fact.key) = names(&op.bucket, &op.key);
    fact.detail.source = Some(names(&op.source.bucket, &op.source.key));
    let conditions = [condition::words(&op.condition, ""), condition::words(&op.source.condition, "copy-source-")];
    fact.detail.condition = conditions.into_iter().flatten().reduce(|all, next| format!("{all}; {next}"));
}

/// Only of a copy that there is it is told what of: whoever erases the source would not know where else its name and its digest stand.
pub(crate) fn keep_source(fact: &mut Fact, op: &Op) {
    let Op::CopyObject(copy) = op else { return };
    if fact.outcome == FactOutcome::Applied {
        return;
    }
    // A condition on the source may tell its ETag.
    let condition = condition::words(&copy.condition, "");
    let FactDetail { principal, refusal, original, predecessor, .. } = core::mem::take(&mut fact.detail);
    fact.detail = FactDetail { principal, condition, refusal, original, predecessor, ..FactDetail::default() };
}

/// Which erasure it belongs to, and the indexes of the entries that are to be forgotten.
fn told_entries(told: &Told) -> Vec<u8> {
    let mut bytes = told.erasure.to_bytes().to_vec();
    bytes.extend(told.entries.iter().take(ERASE_ENTRIES_MAX).flat_map(|index| index.to_be_bytes()));
    bytes
}

/// The encoded command, if it is short enough to be told: it is, unless it is refused for its length. A
/// command that carries a secret, sealed or not, is never told.
fn configuration(command: &Command) -> Option<Vec<u8>> {
    const LEN_MAX: usize = 12 * 1024;
    command.to_bytes().ok().filter(|bytes| bytes.len() <= LEN_MAX)
}

/// The command with its sealed secrets emptied, so that the ledger can record the rights of a key.
fn without_secrets(command: &Command) -> Command {
    let mut command = command.clone();
    if let Op::ChangeIdentity(change) = &mut command.op
        && let IdentityChange::PutKey(put) = &mut **change
    {
        put.sealed.clear();
        put.previous.iter_mut().for_each(|previous| previous.sealed.clear());
    }
    if let Op::History(history) = &mut command.op
        && let Change::Seal { salt, .. } = &mut history.change
    {
        *salt = [0; 32];
    }
    // With a long policy among the settings, the ledger would not record the command at all.
    if let Op::History(history) = &mut command.op
        && let Change::RollbackReverted { before, .. } | Change::RollbackWithAcls { before, .. } = &mut history.change
        && command.logic >= LOGIC_WITH_REVERSIBLE_HISTORY
    {
        before.clear();
    }
    if let Op::Notify(notify) = &mut command.op {
        match &mut **notify {
            Notify::PutTarget { target, .. } => target.sealed.clear(),
            // An erasure would not find the keys of objects in it.
            Notify::Replicate(Replicate { step: Step::Record(_, progress), .. }) => **progress = Progress::default(),
            _ => {}
        }
    }
    if let Op::Group(op) = &mut command.op {
        match &mut **op {
            GroupOp::CompleteBackup(_, secret) => secret.clear(),
            GroupOp::Schedule(change) => match &mut **change {
                ScheduleChange::Set { sealed_key, sealed_credentials, .. } => {
                    sealed_key.clear();
                    sealed_credentials.clear();
                }
                // An erasure would not find the names of objects in these texts.
                ScheduleChange::End { result, .. } | ScheduleChange::ReportDrill { result, .. } => {
                    result.error.iter_mut().chain(&mut result.warning).for_each(String::clear);
                }
                _ => {}
            },
            GroupOp::Deliver { delivery, .. } => delivery.items.iter_mut().for_each(|item| item.rows.clear()),
            // An erasure would not find the keys in a page.
            GroupOp::Move { step: MoveStep::Store(page), .. } => {
                **page = RowPage { follows: page.follows, ..RowPage::default() }
            }
            GroupOp::Move { step: MoveStep::Pin { bodies, .. }, .. } => bodies.clear(),
            GroupOp::Adopt(adoption) => adoption.items.iter_mut().for_each(|item| item.rows.clear()),
            _ => {}
        }
    }
    command
}

fn names(bucket: &str, key: &str) -> (String, String) {
    (clip(bucket, BUCKET_NAME_LEN_MAX), clip(key, KEY_LEN_MAX))
}

fn clip(text: &str, len_max: usize) -> String {
    text[..text.floor_char_boundary(len_max)].to_owned()
}

/// Why a command was refused, in words.
fn refusal_words(refusal: &Refusal) -> String {
    match refusal {
        Refusal::InvalidPart(number) => format!("part {number} does not exist, or its tag or checksum differs"),
        Refusal::EntityTooSmall(number) => format!("part {number} is under 5 MiB and not the last"),
        Refusal::Invalid(rule) => format!("invalid: {}", clip(rule, ETAG_LEN_MAX)),
        Refusal::NoSuchBucket => "no such bucket".to_owned(),
        Refusal::BucketAlreadyOwnedByYou => "the bucket exists and is the asker's".to_owned(),
        Refusal::BucketAlreadyExists => "the bucket exists".to_owned(),
        Refusal::BucketNotEmpty => "the bucket is not empty".to_owned(),
        Refusal::TooManyBuckets => "too many buckets".to_owned(),
        Refusal::NoSuchKey => "no such key".to_owned(),
        Refusal::NoSuchVersion => "no such version".to_owned(),
        Refusal::PreconditionFailed => "a condition does not hold".to_owned(),
        Refusal::SourcePreconditionFailed => "a condition on the source does not hold".to_owned(),
        Refusal::NoSuchUpload => "no such upload".to_owned(),
        Refusal::InvalidPartOrder => "the parts are not in rising order".to_owned(),
        Refusal::BadDigest => "the checksum or the length of the whole is another".to_owned(),
        Refusal::RequestIdReused => "the request id was used for something else".to_owned(),
        Refusal::BodyLate => "the body reached the other members too late".to_owned(),
        Refusal::Late => "it was ordered after its deadline".to_owned(),
        Refusal::Overtaken => "it was delayed, and a newer write has changed its key".to_owned(),
        Refusal::Superseded => "a forwarded command was ordered too late".to_owned(),
        Refusal::PlacementTooOld => "the body was placed too long ago".to_owned(),
        Refusal::SourceChanged => "the source changed".to_owned(),
        Refusal::DeleteMarker => "a delete marker was named".to_owned(),
        Refusal::CopyOntoItself => "a copy onto itself that changes nothing".to_owned(),
        Refusal::TooManyAccessKeys => "too many access keys".to_owned(),
        Refusal::NoSuchAccessKey => "no such access key".to_owned(),
        Refusal::LastAccessKey => "the last access key".to_owned(),
        Refusal::Unsettled => "a key is not settled yet".to_owned(),
        // Not its message, which may be reworded: every build must record the same bytes.
        Refusal::History(refusal) => format!("refused by the history of the bucket, reason {}", *refusal as u8),
        Refusal::WrongGroup => "another group is responsible".to_owned(),
        Refusal::Group(refusal) => format!("refused by a rule for groups, reason {}", *refusal as u8),
        Refusal::NoSuchRole => "no such role".to_owned(),
        Refusal::TokenUsed => "the join token was used before".to_owned(),
        Refusal::TokenExpired => "the join token has expired".to_owned(),
        Refusal::NameTaken(replica) => format!("node {replica} has this name"),
        Refusal::Locked => "the version is locked".to_owned(),
        Refusal::NoObjectLock => "the bucket has no object lock".to_owned(),
        Refusal::NotEncrypted => "the body is not encrypted".to_owned(),
        Refusal::VersioningLocked => "objects are locked in their versions, so these are kept".to_owned(),
        Refusal::AccessChanged => "who may do what with the bucket has changed".to_owned(),
        Refusal::TooManyRows => "the command has changed as many rows as one may".to_owned(),
    }
}
