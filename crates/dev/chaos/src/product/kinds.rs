//! The table of steps and their arguments. Plans are drawn from it and checked against it.

/// A kind of step.
#[derive(PartialEq, Debug)]
pub(super) struct Kind {
    pub(super) name: &'static str,
    pub(super) class: Class,
    /// The feature that a seed must have chosen, or `""`.
    pub(super) feature: &'static str,
    /// How often it is drawn, relative to the others.
    pub(super) weight: u64,
    pub(super) arguments: &'static [Argument],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Class {
    /// Requests for objects, which may also run during an operator's command.
    Application,
    /// Other things that applications do.
    Setting,
    Operator,
    /// An operator's step that needs every node, and so ends all faults first.
    CalmOperator,
    Fault,
}

/// A name, the feature without which the argument keeps its default, and the values. The first value is the default, and a
/// repeated one is drawn more often.
pub(super) type Argument = (&'static str, &'static str, &'static str);

impl Kind {
    pub(super) fn is_operator(&self) -> bool {
        matches!(self.class, Class::Operator | Class::CalmOperator)
    }
}

/// Without these features, a seed draws the same plan as if the table lacked them. That keeps the seeds valid that find the
/// faults of earlier releases.
pub(super) const LATER_FEATURES: [&str; 4] = ["customer-keys", "kms", "sealing", "slow-disks"];
/// The same holds for these, which were added after those.
pub(super) const LATEST_FEATURES: [&str; 4] = ["clients", "leaks", "restores", "stalls"];
/// The same holds for these, which a layout with one member never has.
pub(super) const SITE_FEATURES: [&str; 2] = ["regions", "arbiters"];
/// The same holds for this feature, which only a grown layout with several members has.
pub(super) const CATCH_UP: &str = "catch-up";
/// The same holds for this feature. A plan with any of its steps copies `main` and `side` from the start.
pub(super) const REPLICATION: &str = "replication";

const BUCKET: Argument = ("bucket", "", "main main main side side fork");
const REPLICATED: Argument = ("bucket", "", "main main side");
const KEY: Argument = ("key", "", "0 0 1 2");
const ACTOR: Argument = ("as", "keys", "admin admin admin admin owner owner owner writer writer reader anonymous");
const SIZE: Argument = ("size", "", "small small large");
const TAG: Argument = ("tag", "tags", "no no yes");
const PUBLIC: Argument = ("public", "acls", "no yes");
const ENCRYPT: Argument = ("encrypt", "encryption", "no no yes");
/// SSE-KMS, which overrides `encrypt`.
const KMS: Argument = ("kms", "kms", "no no no yes with-context");
/// SSE-C, which overrides both.
const CUSTOMER: Argument = ("customer-key", "customer-keys", "no no no no yes");
/// An outage of the key service begins before the step.
const OUTAGE: Argument = ("outage", "kms", "no no no no no stopped stopped disabled");
/// What each flush takes.
const FLUSH: Argument = ("flush", "", "50ms 200ms hung hung");
const CONDITION: Argument = ("if", "conditions", "always always always absent match mismatch");
const SEND: Argument = ("send", "retries", "once once once once abandon truncate");
const VERSION: Argument = ("version", "versions", "current current current newest oldest");
const POINT: Argument = ("point", "", "newest newest oldest");
const NODE: Argument = ("node", "", "0 1 2 3 4 5 6");
const DISK: Argument = ("disk", "", "0 1 2");
const WAIT: Argument = ("wait", "", "yes no");
/// `interrupt` kills the command after `ms`, and `crash` kills its node. The command is then run again.
const RUN: Argument = ("run", "interruptions", "once once once once twice twice interrupt interrupt crash");
const MS: Argument = ("ms", "interruptions", "10 5 15 25 60 200");
/// So many of the next application steps run during the command.
const OVERLAP: Argument = ("overlap", "", "0 2 4");

/// Backups begin so many milliseconds into a move. `slow` limits its rate instead.
const BACKUP: Argument = ("backup", "backups", "no no no no 0 50 150 400 slow");

/// This node is killed while the keys are copied.
const VICTIM: Argument = ("victim", "kills", "no no no no no 0 1 2 3 4");

/// What a loss meets besides a large and a small object, all newer than any backup.
const EXPOSED: Argument = ("with", "", "nothing segment segment segment upload snapshot spare-copy");
/// Whether a backup has the buckets of the model before a loss.
const BACKED_UP: Argument = ("backup", "backups", "no no yes");

/// The seed of a step that draws its own requests.
const ORDER: Argument = ("order", "", "0 1 2 3 4 5 6 7 8 9");

/// Selects one of the regions whose loss is survived, or one of a bucket's groups.
const CHOICE: Argument = ("choice", "", "0 1 2");
/// The survivor of a rescue. With `arbiter-and-disks`, the rescue also gets the directories of the other members.
const SURVIVOR: Argument = ("from", "arbiters", "any any arbiter arbiter-and-disks");

const fn kind(
    name: &'static str,
    class: Class,
    feature: &'static str,
    weight: u64,
    arguments: &'static [Argument],
) -> Kind {
    Kind { name, class, feature, weight, arguments }
}

/// The first line of a plan.
pub(super) static LAYOUT: Kind = kind(
    "layout",
    Class::Setting,
    "",
    0,
    &[
        ("members", "", "1 1 1 3 3 3 3 5"),
        ("groups", "", "1 1 1 2 2 3"),
        ("shards", "", "no yes yes"),
        ("disks", "", "0 1 3"),
        ("code", "", "no yes"),
        ("vaults", "", "no no yes"),
        ("gateway", "", "no no yes"),
        ("balancer", "", "no yes"),
        ("events", "events", "no yes yes yes"),
        ("locked", "locks", "none main side side"),
        ("sealed", "sealing", "no yes"),
        ("regions", "regions", "1 2 2 3 3 3 3 3 3 3"),
        ("arbiter", "arbiters", "no yes yes yes yes"),
        ("min-copies", "arbiters", "2 1"),
        ("grown", CATCH_UP, "no yes"),
    ],
);

#[rustfmt::skip]
pub(super) static KINDS: &[Kind] = {
    use Class::{Application, CalmOperator, Fault, Operator, Setting};
    &[
        kind("put", Application, "", 40, &[BUCKET, KEY, ACTOR, SIZE, TAG, PUBLIC, ENCRYPT, CONDITION, SEND, ("digest", "", "md5 md5 signature"), KMS, CUSTOMER]),
        kind("delete", Application, "", 12, &[BUCKET, KEY, ACTOR, VERSION, SEND, ("bypass", "locks", "no yes")]),
        kind("copy", Application, "copies", 14, &[BUCKET, KEY, ACTOR, ENCRYPT, CONDITION, SEND, ("from", "", BUCKET.2), ("from-key", "", KEY.2), ("alias", "snapshots", "no no yes"), KMS, CUSTOMER]),
        kind("begin-upload", Application, "multipart", 6, &[BUCKET, KEY, SIZE, TAG, PUBLIC, ENCRYPT, ("parts", "", "1 1 1 1 1 1 1 1 1 1 1 2"), KMS, CUSTOMER]),
        kind("end-upload", Application, "multipart", 7, &[CONDITION, SEND, ("abort", "", "no no no yes")]),
        kind("tag", Application, "tags", 10, &[BUCKET, KEY, ACTOR, VERSION, SEND]),
        kind("acl", Application, "acls", 10, &[BUCKET, KEY, ACTOR, VERSION, SEND]),
        kind("lock", Application, "locks", 6, &[BUCKET, KEY, ACTOR, VERSION, ("mode", "", "hold hold governance compliance")]),
        kind("retry", Application, "retries", 8, &[]),
        kind("versioning", Setting, "versions", 8, &[BUCKET]),
        kind("default-encryption", Setting, "encryption", 2, &[BUCKET, ("kms", "kms", "no yes")]),
        kind("default-retention", Setting, "locks", 2, &[BUCKET]),
        kind("ignore-acls", Setting, "acls", 1, &[BUCKET]),
        kind("lifecycle", Setting, "lifecycle", 3, &[BUCKET, ("expire", "", "current noncurrent")]),
        kind("recreate-bucket", Setting, "buckets", 3, &[BUCKET, ("as", "keys", "admin owner owner"), ("empty", "", "yes yes no")]),
        kind("read-events", Setting, "events", 3, &[]),
        kind("check-copies", Setting, REPLICATION, 6, &[]),
        kind("race-copies", Setting, "copies", 2, &[SIZE, ENCRYPT, ("by", "", "copy transaction")]),
        kind("odd-keys", Setting, "clients", 1, &[ORDER]),
        kind("mirror", Setting, "clients", 1, &[ORDER, ("versioning", "", "yes yes no")]),
        kind("skip-days", Setting, "lifecycle", 1, &[]),

        kind("snapshot", Operator, "snapshots", 10, &[BUCKET, RUN, MS, OVERLAP]),
        kind("delete-snapshot", Operator, "snapshots", 2, &[BUCKET, POINT, RUN, MS]),
        kind("window", Operator, "snapshots", 3, &[BUCKET, RUN, MS, ("keep", "", "long long briefly-short off")]),
        kind("rollback", Operator, "snapshots", 9, &[BUCKET, POINT, WAIT, RUN, MS, ("settings", "", "no no yes"), ("undo", "", "no no yes"), OUTAGE]),
        kind("restore-objects", Operator, "snapshots", 3, &[BUCKET, POINT, RUN, MS, ("delete", "", "no yes")]),
        kind("seal", Operator, "snapshots", 2, &[BUCKET, POINT, RUN, MS]),
        kind("fork", Operator, "snapshots", 4, &[BUCKET, POINT, RUN, MS, OUTAGE]),
        kind("detach", Operator, "snapshots", 2, &[("bucket", "", "fork fork fork side"), RUN, MS, ("drop", "", "no no yes")]),
        kind("erase", Operator, "erasure", 4, &[BUCKET, KEY, RUN, MS]),
        kind("erase-unmounted", CalmOperator, "leaks", 1, &[]),
        kind("import", Operator, "import", 5, &[("bucket", "", "moved moved moved main side fork"), KEY, SIZE, RUN, MS, ("source", "", "0 0 1"), ("change", "", "put put delete"), ("public", "policies", "no yes"), ("delete", "", "no yes"), ("kms", "kms", "no yes"), OUTAGE]),
        kind("policy", Operator, "policies", 6, &[BUCKET, ("public", "", "no yes"), ("deny", "", "nothing tag tag prefix")]),
        kind("revoke", Operator, "keys", 3, &[RUN, MS, ("who", "", "reader writer owner"), ("how", "", "disable remove rotate")]),
        kind("leak-key", CalmOperator, "leaks", 2, &[NODE, ("from", "", "command environment"), ("how", "", "disable remove rotate"), ("name", "", "short long")]),
        kind("sign-in", Operator, "sign-on", 3, &[BUCKET, RUN, MS, ("remove", "", "no yes")]),
        kind("rotate-keys", CalmOperator, "rotation", 2, &[RUN, MS, OVERLAP]),
        kind("seal-keys", CalmOperator, "sealing", 3, &[RUN, MS, OVERLAP]),
        kind("unseal-keys", CalmOperator, "sealing", 1, &[RUN, MS, OVERLAP]),
        kind("placement", Operator, "storage", 3, &[BUCKET, RUN, MS, OVERLAP, ("to", "", "copies code vault-copies vault-code")]),
        kind("leases", Operator, "leases", 3, &[BUCKET, RUN, MS, OVERLAP]),
        kind("scrub", Operator, "storage", 2, &[RUN, MS, OVERLAP]),
        kind("archive", CalmOperator, "archive", 3, &[]),
        kind("drain-disk", Operator, "storage", 2, &[NODE, DISK, WAIT, RUN, MS, OVERLAP]),
        kind("drain-vault", CalmOperator, "storage", 2, &[NODE, RUN, MS, OVERLAP]),
        kind("maintenance", Operator, "membership", 2, &[NODE]),
        kind("add-member", CalmOperator, "membership", 1, &[NODE, RUN, MS, OVERLAP, ("region", "regions", "same east west north"), ("arbiter", "arbiters", "no yes")]),
        kind("remove-member", CalmOperator, "membership", 1, &[NODE, RUN, MS, OVERLAP]),
        kind("replace-member", Operator, "membership", 2, &[NODE, RUN, MS, OVERLAP]),
        kind("add-group", CalmOperator, "regrouping", 1, &[RUN, MS, OVERLAP]),
        kind("remove-group", CalmOperator, "regrouping", 1, &[RUN, MS, OVERLAP]),
        kind("move", CalmOperator, "regrouping", 6, &[BUCKET, NODE, RUN, MS, OVERLAP, BACKUP, VICTIM, ("cancel", "", "no no no yes"), ("rival", "", "no no no yes"), OUTAGE]),
        kind("split", CalmOperator, "regrouping", 3, &[BUCKET, RUN, MS, OVERLAP, BACKUP, VICTIM, OUTAGE]),
        kind("drain-group", CalmOperator, "regrouping", 2, &[NODE, RUN, MS, OVERLAP]),
        kind("backup", Operator, "backups", 5, &[RUN, MS, OVERLAP, ("keep", "", "2 1 3"), ("verify", "", "no yes")]),
        kind("restore-bucket", Operator, "backups", 3, &[BUCKET, POINT, RUN, MS, OUTAGE]),
        kind("restore-drill", Operator, "backups", 2, &[POINT, RUN, MS, OUTAGE]),
        kind("restore-group", CalmOperator, "backups", 2, &[NODE, RUN, MS, ("spread", "", "no yes"), ("alive", "rescues", "no yes"), ("mounted", "rescues", "yes no"), OUTAGE]),
        kind("restore-again", CalmOperator, "restores", 2, &[NODE, ("into", "", "copy merged-copy source"), ("locks", "", "no yes")]),
        kind("restore-busy", CalmOperator, "restores", 2, &[NODE, ("into", "", "new recreated source"), ("locks", "", "yes no"), ("killed", "", "no yes"), ("imported", "import", "no yes yes"), ("kms", "kms", "no yes yes"), ("customer-key", "customer-keys", "no yes")]),
        kind("restore-old-root", CalmOperator, "restores", 1, &[("rule", "", "removed replaced")]),
        kind("restore-after-move", CalmOperator, "rescues", 3, &[NODE, ("restore", "", "source target undone unheard returned")]),
        kind("restore-behind-copy", CalmOperator, REPLICATION, 1, &[NODE]),
        kind("overtake-backup", CalmOperator, "rescues", 1, &[]),
        kind("lose-bodies", CalmOperator, "rescues", 2, &[NODE, EXPOSED, BACKED_UP, ("how", "", "flip delete")]),
        kind("rot-journals", CalmOperator, "rescues", 1, &[NODE]),
        kind("lose-quorum", CalmOperator, "rescues", 2, &[NODE, EXPOSED, BACKED_UP, OUTAGE, SURVIVOR]),
        kind("rescue-copy", CalmOperator, "rescues", 1, &[NODE]),
        kind("rescue-laggard", CalmOperator, "stalls", 1, &[NODE, ("bodies", "", "readable unreadable")]),
        kind("change-role", CalmOperator, "arbiters", 3, &[NODE, RUN, MS, OVERLAP, ("swap", "", "no yes yes"), ("wait", "", "no no yes")]),
        kind("inline-limit", CalmOperator, "arbiters", 2, &[RUN, MS, OVERLAP, ("to", "", "0 0 0 default")]),
        kind("set-copies", Operator, "regions", 3, &[BUCKET, RUN, MS, OVERLAP, ("copies", "", "3 3 2 4")]),
        kind("cluster-plan", Operator, "regions", 2, &[NODE, ("add", "", "no no west north")]),
        kind("region-outage", CalmOperator, "regions", 4, &[CHOICE, OVERLAP, ("how", "", "kill partition")]),
        kind("destroy-region", CalmOperator, "regions", 2, &[CHOICE, OVERLAP]),

        kind("kill", Fault, "kills", 3, &[NODE]),
        kind("reboot", Fault, "kills", 2, &[("disks", "", "same same reordered copied")]),
        kind("partition", Fault, "partitions", 3, &[NODE]),
        kind("delay-writes", Fault, "stalls", 1, &[NODE, ("crash", "", "no yes")]),
        kind("overtake-writes", Fault, CATCH_UP, 2, &[NODE]),
        kind("return-member", Fault, CATCH_UP, 3, &[NODE, ("how", "", "kill kill partition")]),
        kind("return-under-writes", Fault, CATCH_UP, 2, &[NODE, ("missed", "", "little segments")]),
        kind("lag-member", Fault, CATCH_UP, 2, &[NODE]),
        kind("wrong-clock", Fault, "clocks", 3, &[NODE, ("seconds", "", "5 -5 3600 -3600")]),
        kind("fill-disks", Fault, "disk-faults", 2, &[NODE]),
        kind("lose-disk", Fault, "disk-faults", 3, &[NODE, DISK]),
        kind("lose-vault", Fault, "disk-faults", 2, &[NODE, DISK]),
        kind("flip-bit", Fault, "disk-faults", 3, &[NODE, ("in", "", "state ledger"), ("place", "", "0 1 2 3 4 5 6 7 8 9")]),
        kind("slow-member", Fault, "slow-disks", 3, &[NODE, FLUSH, OVERLAP]),
        kind("slow-disk", Fault, "slow-disks", 2, &[NODE, DISK, FLUSH]),
        kind("slow-vault", Fault, "slow-disks", 2, &[NODE, DISK, FLUSH]),
        kind("key-outage", Fault, "kms", 3, &[("outage", "", "stopped stopped disabled")]),
        kind("start-without-key-service", Fault, "sealing", 1, &[NODE]),
        kind("target-outage", Fault, REPLICATION, 4, &[REPLICATED, KEY, ("how", "", "down throttled flaky")]),
        kind("kill-sender", Fault, REPLICATION, 2, &[REPLICATED, CHOICE]),
        kind("heal", Fault, "", 6, &[]),
    ]
};
