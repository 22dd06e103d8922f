//! A restored root that recovers its rows from the running groups.

use catalog::groups::recovery::RetiredSecrets;
use types::attributes::{BucketChange, DocumentKind};
use types::groups::Subject;
use types::identity::IdentityChange;

use super::*;

impl Cluster {
    fn waits_for(&self) -> Vec<String> {
        offers::awaited(self.state(ROOT)).unwrap().into_iter().map(|profile| profile.name).collect()
    }

    /// Restores the root, and lets the groups report in this order.
    fn recover(&mut self, backup: &MemoryState, order: [GroupId; 2]) {
        self.restore(ROOT, backup.clone());
        for group in order {
            self.sync(group);
        }
        self.sync_all();
    }

    /// Which of the root, `eu` and `us` have a key.
    fn holders_of(&self, id: &str) -> [bool; 3] {
        [ROOT, EU, US].map(|group| self.has_key(group, id))
    }

    fn retired_secrets(&self) -> RetiredSecrets {
        offers::retired_secrets(self.state(ROOT)).unwrap()
    }

    fn has_marks(&self, group: GroupId) -> bool {
        let keys = self.state(group).rows[&types::state::Table::Catalog].keys();
        keys.into_iter().any(|key| key.starts_with(b"Xa") || key.starts_with(b"Xr"))
    }
}

const ORDERS: [[GroupId; 2]; 2] = [[EU, US], [US, EU]];

#[test]
fn a_revoked_key_stays_revoked_and_a_newer_key_stays() {
    for order in ORDERS {
        let mut cluster = Cluster::new();
        cluster.done(ROOT, ops::put_key("revoked"));
        let backup = cluster.state(ROOT).clone();
        cluster.done(ROOT, ops::put_key("brief"));
        cluster.sync_all();
        // Only `eu` learns of these.
        for op in [ops::delete_key("revoked"), ops::delete_key("brief"), ops::put_key("newer")] {
            cluster.done(ROOT, op);
        }
        cluster.sync(EU);

        cluster.recover(&backup, order);
        assert_eq!(["revoked", "brief", "newer"].map(|id| cluster.holders_of(id)), [[false; 3], [false; 3], [true; 3]]);
        assert!(!query::retired_secrets(cluster.state(ROOT), "revoked").unwrap().is_empty());
        assert!(![ROOT, EU, US].into_iter().any(|group| cluster.has_marks(group)));
    }
}

#[test]
fn a_backup_that_is_newer_than_the_groups_wins() {
    let mut cluster = Cluster::new();
    cluster.done(ROOT, ops::put_key("revoked"));
    cluster.sync_all();
    for op in [ops::delete_key("revoked"), ops::put_key("newer"), create(BUCKET, "eu")] {
        cluster.done(ROOT, op);
    }
    cluster.recover(&cluster.state(ROOT).clone(), [EU, US]);
    assert_eq!((cluster.holders_of("revoked"), cluster.holders_of("newer")), ([false; 3], [true; 3]));
    cluster.at(EU).written(ops::put("key", "body"));
}

#[test]
fn a_default_retention_and_a_default_encryption_outlive_the_root() {
    let mut cluster = Cluster::with_bucket("eu");
    let backup = cluster.state(ROOT).clone();
    assert_eq!(cluster.finish(ops::enable(BUCKET)), Outcome::Done);
    cluster.done(ROOT, ops::default_retention(Some(30)));
    cluster.done(ROOT, ops::configure(BucketChange::Encrypted(true)));
    let policy = Some(types::attributes::Document("{}".into()));
    cluster.done(ROOT, ops::configure(BucketChange::Document(DocumentKind::Policy, policy)));
    cluster.sync_all();
    let rows = |cluster: &Cluster| {
        [ROOT, EU]
            .map(|group| catalog::testing::copied(cluster.state(group), Subject::Bucket(BUCKET.into()), EU).unwrap())
    };
    let before = rows(&cluster);

    cluster.recover(&backup, [US, EU]);
    assert_eq!(rows(&cluster), before);
    let row = cluster.bucket(ROOT, BUCKET).unwrap();
    assert!(row.encrypted && row.lock.is_some_and(|lock| lock.default.is_some()));
}

#[test]
fn a_newer_bucket_is_served_with_all_its_shards() {
    for order in ORDERS {
        let mut cluster = Cluster::new();
        let backup = cluster.state(ROOT).clone();
        cluster.done(ROOT, create(BUCKET, "both"));
        cluster.sync_all();
        let (before, keys) = (cluster.bucket(ROOT, BUCKET), [EU, US].map(|group| (group, cluster.key_in(group))));
        for (group, key) in &keys {
            cluster.at(*group).written(ops::put(key, "body"));
        }
        cluster.recover(&backup, order);
        assert_eq!(cluster.bucket(ROOT, BUCKET), before);
        for (group, key) in &keys {
            assert_eq!((cluster.row(*group).buckets, cluster.row(*group).orphans), (1, Vec::new()));
            assert_eq!(cluster.at(*group).read(key).as_deref(), Some("body"));
        }
    }
}

#[test]
fn a_deleted_bucket_stays_deleted_and_its_name_may_belong_to_another_group() {
    for (order, is_reused) in ORDERS.into_iter().flat_map(|order| [(order, false), (order, true)]) {
        let mut cluster = Cluster::with_bucket("eu");
        let backup = cluster.state(ROOT).clone();
        assert_eq!(cluster.finish(ops::delete_bucket(BUCKET)), Outcome::Done);
        if is_reused {
            // This has no principal, and so may take the name out of its retained location.
            cluster.bulk(ROOT, [create(BUCKET, "us")]);
            cluster.sync(US);
        }
        // This makes `eu` newer than `us`, although it knows nothing of the new bucket.
        cluster.done(ROOT, ops::put_key("later"));
        cluster.sync(EU);
        let before = cluster.bucket(ROOT, BUCKET);

        cluster.recover(&backup, order);
        assert_eq!(cluster.bucket(ROOT, BUCKET), before, "{order:?}");
        assert_eq!([EU, US].map(|group| cluster.row(group).buckets), [0, u32::from(is_reused)]);
    }
}

#[test]
fn many_deleted_buckets_take_several_commands() {
    let mut cluster = Cluster::new();
    let names = || (0..300).map(|number| format!("brief-{number}"));
    cluster.bulk(ROOT, names().map(|name| create(&name, "eu")));
    let backup = cluster.state(ROOT).clone();
    cluster.bulk(ROOT, names().map(|name| ops::delete_bucket(&name)));
    for _ in 0..3 {
        cluster.sync_all();
    }
    cluster.restore(ROOT, backup);
    let pledge = cluster.fetch(EU).unwrap();
    cluster.done(EU, pledge);
    assert_eq!(cluster.offer(&cluster.report(EU)), 2);
    assert!(query::buckets(cluster.state(ROOT)).unwrap().is_empty());
}

#[test]
fn the_objects_of_an_earlier_bucket_in_the_root_become_an_orphan() {
    let mut cluster = Cluster::with_bucket("us-east-1");
    cluster.at(ROOT).written(ops::put("old", "body"));
    let backup = cluster.state(ROOT).clone();
    cluster.at(ROOT).delete("old", None);
    cluster.done(ROOT, ops::delete_bucket(BUCKET));
    cluster.done(ROOT, create(BUCKET, "eu"));
    cluster.sync_all();
    cluster.at(EU).written(ops::put("new", "body"));

    cluster.recover(&backup, [EU, US]);
    cluster.at(EU).written(ops::put("newer", "body"));
    assert_eq!(groups::orphans(cluster.state(ROOT)).unwrap(), [BUCKET]);
    assert_eq!(cluster.refused(ROOT, ops::put("old", "body")), Refusal::WrongGroup);
    cluster.done(ROOT, GroupOp::Purge(BUCKET.into()));
    assert!(groups::orphans(cluster.state(ROOT)).unwrap().is_empty());
}

#[test]
fn the_root_sends_and_changes_nothing_while_a_group_is_silent_even_after_a_second_restore() {
    let mut cluster = Cluster::new();
    cluster.done(ROOT, ops::put_key("revoked"));
    let backup = cluster.state(ROOT).clone();
    cluster.done(ROOT, ops::delete_key("revoked"));
    cluster.sync(US);
    let old_root = cluster.state(ROOT).clone();

    cluster.restore(ROOT, backup);
    assert_eq!(cluster.sync(EU), 1, "only the pledge");
    assert_eq!((cluster.ask(&cluster.report(EU)), cluster.waits_for()), (Reply::Waiting, vec!["us".to_owned()]));
    assert_eq!(cluster.refused(ROOT, ops::put_key("other")), because(GroupRefusal::Stale));
    assert_eq!(steps::reply(&old_root, &cluster.report(EU), LOGIC_VERSION).unwrap(), Reply::Superseded);

    cluster.done(ROOT, GroupOp::Restored { founder: ReplicaId(300) });
    assert_eq!(cluster.waits_for(), ["eu", "us"]);
    cluster.sync_all();
    assert_eq!(cluster.holders_of("revoked"), [false; 3]);
    cluster.invalid(ROOT, GroupOp::Skip(US), "has this group's rows");
}

#[test]
fn a_waiting_root_keeps_a_key_that_its_own_node_adds() {
    let mut cluster = Cluster::new();
    let backup = cluster.state(ROOT).clone();
    cluster.done(ROOT, ops::put_key("newer"));
    cluster.sync_all();

    cluster.restore(ROOT, backup);
    // This has no principal.
    cluster.bulk(ROOT, [ops::put_key("recovered")]);
    cluster.sync_all();
    assert_eq!((cluster.holders_of("recovered"), cluster.holders_of("newer")), ([true; 3], [true; 3]));
}

#[test]
fn a_skipped_group_brings_its_buckets_and_their_settings_but_no_key() {
    let mut cluster = Cluster::with_bucket("us");
    cluster.done(ROOT, create("changed", "us"));
    let backup = cluster.state(ROOT).clone();
    let limit = |bucket: &str, len| {
        let change = BucketChange::InlineLimit(Some(len));
        Op::ConfigureBucket(types::attributes::ConfigureBucket { bucket: bucket.to_owned(), change })
    };
    for op in [limit(BUCKET, 2000), limit("changed", 2000), create("newer", "us"), ops::put_key("unknown")] {
        cluster.done(ROOT, op);
    }
    let enable = cluster.begin(ops::enable("changed"));
    cluster.sync(US);
    assert_eq!(groups::task(cluster.state(ROOT), enable).unwrap(), TaskStatus::Finished(Outcome::Done));

    cluster.restore(ROOT, backup);
    cluster.sync(EU);
    cluster.done(ROOT, GroupOp::Skip(US));
    assert!(cluster.waits_for().is_empty() && cluster.sync(EU) > 0);
    assert_eq!(cluster.awaited(&ops::delete_key("any")), (vec!["us".to_owned()], true));
    assert_eq!(cluster.refused(ROOT, limit("changed", 3000)), because(GroupRefusal::Stale));

    cluster.sync_all();
    for group in [ROOT, US] {
        let [kept, changed] = [BUCKET, "changed"].map(|name| cluster.bucket(group, name).unwrap());
        assert_eq!((kept.inline_limit, changed.inline_limit), (Some(2000), Some(2000)));
        assert_eq!(changed.versioning, types::command::Versioning::Enabled);
        assert!(cluster.bucket(group, "newer").is_some() && !cluster.has_marks(group));
    }
    assert_eq!(cluster.holders_of("unknown"), [false; 3]);
}

#[test]
fn the_settings_of_a_skipped_group_outlive_a_second_restore() {
    let mut cluster = Cluster::with_bucket("us");
    let backup = cluster.state(ROOT).clone();
    cluster.done(ROOT, ops::configure(BucketChange::Encrypted(true)));
    cluster.sync_all();
    cluster.restore(ROOT, backup);
    cluster.sync(EU);
    cluster.done(ROOT, GroupOp::Skip(US));
    cluster.sync(EU);

    cluster.done(ROOT, GroupOp::Restored { founder: ReplicaId(300) });
    cluster.sync_all();
    assert!([ROOT, US].into_iter().all(|group| cluster.bucket(group, BUCKET).unwrap().encrypted));
}

#[test]
fn the_removal_of_a_lost_group_ends_the_wait() {
    let mut cluster = Cluster::new();
    cluster.restore(ROOT, cluster.state(ROOT).clone());
    cluster.sync(EU);
    cluster.at(ROOT).now = cluster.at(ROOT).now.plus_ns(2_000_000_000);
    cluster.done(ROOT, GroupOp::RemoveLost { group: US, silent_s: 1, drops_shards: false });
    assert!(cluster.waits_for().is_empty() && !cluster.has_marks(ROOT));
    cluster.done(ROOT, ops::put_key("other"));
}

#[test]
fn a_change_in_quarantine_does_not_make_the_backup_newer() {
    let mut cluster = Cluster::new();
    cluster.done(ROOT, ops::put_key("revoked"));
    let file = cluster.state(ROOT).clone();
    cluster.done(ROOT, ops::delete_key("revoked"));
    cluster.sync_all();

    cluster.at(ROOT).state = file;
    cluster.done(ROOT, GroupOp::Quarantine);
    cluster.done(ROOT, ops::put_key("trial"));
    cluster.recover(&cluster.state(ROOT).clone(), [EU, US]);
    assert_eq!(cluster.holders_of("revoked"), [false; 3]);
}

#[test]
fn groups_without_stamps_are_newer_than_a_backup_whose_outbox_they_have_passed() {
    let mut cluster = restore::with_old_root();
    cluster.done(ROOT, ops::put_key("revoked"));
    let backup = cluster.state(ROOT).clone();
    cluster.done(ROOT, ops::delete_key("revoked"));
    cluster.done(ROOT, ops::configure(BucketChange::Encrypted(true)));
    cluster.sync_all();
    assert_eq!(cluster.standing(EU).freshness, None);

    cluster.at(ROOT).logic = LOGIC_VERSION;
    cluster.recover(&backup, [US, EU]);
    assert_eq!(cluster.holders_of("revoked"), [false; 3]);
    assert!(cluster.bucket(EU, BUCKET).unwrap().encrypted);
}

#[test]
fn a_root_waits_for_a_group_that_only_a_recovered_route_names() {
    let mut cluster = Cluster::single();
    let eu = cluster.start("eu");
    cluster.sync(eu);
    let survivor = cluster.state(ROOT).clone();
    let us = cluster.start("us");
    cluster.sync(us);
    cluster.done(ROOT, put_location("both", &[EU, US], 2));
    cluster.done(ROOT, create(BUCKET, "both"));
    cluster.sync_all();
    let key = cluster.key_in(US);

    cluster.restore(ROOT, survivor);
    cluster.sync(EU);
    assert_eq!(cluster.waits_for(), ["group-3"]);
    cluster.sync_all();
    assert_eq!((cluster.row(US).profile.name, cluster.row(US).buckets), ("us".to_owned(), 1));
    cluster.at(US).written(ops::put(&key, "body"));
}

#[test]
fn the_root_recovers_the_secrets_that_were_retired_since_its_backup() {
    for order in ORDERS {
        let mut cluster = Cluster::new();
        cluster.done(ROOT, with_secret("rotated", "first"));
        let backup = cluster.state(ROOT).clone();
        let brief = [with_secret("brief", "leaked"), ops::delete_key("brief")];
        for op in brief.into_iter().chain([with_secret("rotated", "second"), with_secret("rotated", "third")]) {
            cluster.done(ROOT, op);
        }
        cluster.sync(EU);

        cluster.restore(ROOT, backup);
        for group in order {
            assert_eq!(cluster.retired_secrets(), RetiredSecrets::Awaited);
            cluster.sync(group);
        }
        assert_eq!(cluster.retired_secrets(), RetiredSecrets::Complete);
        cluster.sync_all();
        for group in [ROOT, EU, US] {
            assert_eq!(query::retired_secrets(cluster.state(group), "brief").unwrap(), ["leaked"]);
            assert!(query::retired_secrets(cluster.state(group), "rotated").unwrap().contains(&"second".into()));
        }
    }
}

#[test]
fn retired_secrets_are_awaited_from_skipped_groups_if_no_other_has_reported() {
    let mut cluster = Cluster::new();
    let backup = cluster.state(ROOT).clone();
    cluster.done(ROOT, with_secret("brief", "leaked"));
    cluster.done(ROOT, ops::delete_key("brief"));
    cluster.sync_all();

    cluster.restore(ROOT, backup);
    for group in [EU, US] {
        cluster.done(ROOT, GroupOp::Skip(group));
    }
    assert_eq!(cluster.retired_secrets(), RetiredSecrets::Awaited);
    cluster.sync_all();
    assert_eq!(cluster.retired_secrets(), RetiredSecrets::Complete);
    assert_eq!(query::retired_secrets(cluster.state(ROOT), "brief").unwrap(), ["leaked"]);
}

#[test]
fn a_root_whose_backup_predates_the_copies_of_retired_secrets_knows_that_it_may_lack_some() {
    let mut cluster = restore::with_old_root();
    let backup = cluster.state(ROOT).clone();
    cluster.done(ROOT, with_secret("brief", "leaked"));
    cluster.done(ROOT, ops::delete_key("brief"));
    cluster.sync_all();
    assert!(query::retired_secrets(cluster.state(EU), "brief").unwrap().is_empty());

    cluster.at(ROOT).logic = LOGIC_VERSION;
    cluster.recover(&backup, [US, EU]);
    assert_eq!(cluster.retired_secrets(), RetiredSecrets::Incomplete);
}

#[test]
fn a_waiting_root_trusts_only_the_keys_of_its_nodes_until_an_intact_group_has_reported() {
    let mut cluster = Cluster::new();
    cluster.done(ROOT, ops::put_key("old"));
    cluster.sync_all();
    let backups = [EU, ROOT].map(|group| (group, cluster.state(group).clone()));
    let trusted =
        |cluster: &Cluster| ["old", "recovered"].map(|id| offers::is_key_current(cluster.state(ROOT), id).unwrap());

    for (group, backup) in backups {
        cluster.restore(group, backup);
    }
    cluster.bulk(ROOT, [ops::put_key("recovered")]);
    cluster.sync(EU);
    assert_eq!(trusted(&cluster), [false, true], "a restored group may have missed a revocation too");

    cluster.done(ROOT, GroupOp::Restored { founder: ReplicaId(300) });
    assert_eq!(trusted(&cluster), [false, false]);
    cluster.sync(US);
    assert_eq!((trusted(&cluster), cluster.waits_for()), ([true, true], vec!["eu".to_owned()]));
}

#[test]
fn a_root_that_knew_no_group_takes_the_newer_keys_of_one_and_keeps_its_own_changes() {
    let mut cluster = Cluster::single();
    for id in ["revoked", "revoked-later"] {
        cluster.done(ROOT, ops::put_key(id));
    }
    let survivor = cluster.state(ROOT).clone();
    let eu = cluster.start("eu");
    cluster.done(ROOT, ops::delete_key("revoked"));
    cluster.done(ROOT, ops::put_key("newer"));
    cluster.sync(eu);

    cluster.restore(ROOT, survivor);
    assert!(!groups::is_enabled(cluster.state(ROOT)).unwrap());
    cluster.done(ROOT, ops::delete_key("revoked-later"));
    cluster.done(ROOT, ops::put_key("newest"));
    cluster.sync(eu);
    for group in [ROOT, eu] {
        let held = ["revoked", "revoked-later", "newer", "newest"].map(|id| cluster.has_key(group, id));
        assert_eq!(held, [false, false, true, true]);
    }
}

#[test]
fn a_root_that_knew_no_group_does_not_deny_a_key_that_a_group_may_still_offer() {
    let mut cluster = Cluster::single();
    let survivor = cluster.state(ROOT).clone();
    for name in ["eu", "us"] {
        let group = cluster.start(name);
        cluster.sync(group);
    }
    cluster.done(ROOT, put_location("both", &[EU, US], 2));
    cluster.done(ROOT, create(BUCKET, "both"));
    cluster.sync_all();
    cluster.done(ROOT, ops::put_key("newer"));
    cluster.sync(US);

    cluster.restore(ROOT, survivor);
    cluster.sync(EU);
    assert_eq!(cluster.refused(ROOT, ops::delete_key("newer")), because(GroupRefusal::Stale));
    cluster.sync_all();
    assert_eq!(cluster.holders_of("newer"), [true; 3]);
}

#[test]
fn the_first_group_of_a_restored_root_is_newer_than_the_changes_before_it() {
    let mut cluster = Cluster::single();
    cluster.restore(ROOT, cluster.state(ROOT).clone());
    cluster.done(ROOT, ops::put_key("revoked"));
    let backup = cluster.state(ROOT).clone();
    let eu = cluster.start("eu");
    cluster.done(ROOT, ops::delete_key("revoked"));
    cluster.sync(eu);

    cluster.restore(ROOT, backup);
    cluster.sync(eu);
    assert_eq!([ROOT, eu].map(|group| cluster.has_key(group, "revoked")), [false; 2]);
}

#[test]
fn a_root_stops_marking_after_50_000_subjects_and_its_own_rows_then_win() {
    let mut cluster = Cluster::single();
    cluster.done(ROOT, ops::put_key("revoked"));
    let survivor = cluster.state(ROOT).clone();
    let eu = cluster.start("eu");
    cluster.done(ROOT, ops::put_key("newer"));
    cluster.sync(eu);

    cluster.restore(ROOT, survivor);
    cluster.done(ROOT, ops::delete_key("revoked"));
    // This succeeds, and marks its subject, although the root has no such KMS key.
    let change = |number: u32| Op::ChangeIdentity(Box::new(IdentityChange::DeleteKmsKey(format!("key-{number}"))));
    cluster.bulk(ROOT, (2..=50_000).chain([2]).map(change));
    assert!(cluster.has_marks(ROOT), "a second change of a subject does not count");
    cluster.bulk(ROOT, [change(50_001)]);
    assert!(!cluster.has_marks(ROOT));

    cluster.sync(eu);
    for group in [ROOT, eu] {
        assert_eq!(["revoked", "newer"].map(|id| cluster.has_key(group, id)), [false; 2]);
    }
}

fn with_secret(id: &str, secret: &'static str) -> Op {
    let (access_key, description) = (id.to_owned(), String::new());
    Op::PutAccessKey(types::command::PutAccessKey { access_key, sealed: secret.into(), description })
}
