//! Ledger entries without any good copy: what fails, and how `scrub --accept-loss` ends that.

use std::path::{Path, PathBuf};

use serde_json::json;
use testkit::disk::{files, find};
use testkit::ports::free_address;
use testkit::wait::{blocking, eventually};

use crate::cluster::{change, join, read_at};
use crate::scrub::{flip, flip_text, run, succeeds};
use crate::support::{Place, Serving};

pub(crate) const SMALL_SEGMENTS: [&str; 2] = ["--ledger-segment", "256"];

/// Overwrites one object until the node has dropped so many entries from its files. Returns the last body.
pub(crate) async fn archive(place: &Place, writer: &Serving, node: &Serving, entries: u64) -> String {
    let (writer, client) = (writer.client(), node.client_with(place, "data-keys"));
    let mut count = 0;
    while client.status().await.unwrap()["ledger"]["size"].as_u64().unwrap() <= entries {
        count += 1;
        eventually(async || writer.put_object("photos", "counter", count.to_string()).await).await;
    }
    blocking(|| {
        run(place, node, "--json ledger retention").provided(|ended| {
            ended.code == 0
                && ended.json()["entries"].as_u64() >= Some(entries)
                && ended.json()["local_entries"].as_u64() < Some(256)
        })
    });
    count.to_string()
}

pub(crate) fn segments(place: &Place, data: &str) -> Vec<PathBuf> {
    files(&place.path(data).join("vault")).into_iter().filter(|path| path.file_name().unwrap().len() > 100).collect()
}

fn is_operable(place: &Place, node: &Serving) {
    std::fs::write(place.path("key"), "5a".repeat(32)).unwrap();
    succeeds(place, node, "scrub");
    succeeds(place, node, "backup --to repository --key-file key --keep 1 --verify");
    let restored = place.run(&["restore", "--from", "repository", "--key-file", "key", "--data", "restored"]);
    assert_eq!(restored.code, 0, "{restored:?}");
    assert!(succeeds(place, node, "ledger log --limit 1000").out.contains("ledger/loss/0-256"));
    blocking(|| {
        run(place, node, "--json status")
            .provided(|ended| ended.json()["status"]["health"]["cluster"]["state"] == "healthy")
    });
}

#[tokio::test]
async fn a_lost_segment_becomes_a_gap_and_a_waiting_erasure_ends() {
    let place = Place::new();
    let node = place.serve(&SMALL_SEGMENTS);
    node.client().create_bucket("photos").await.unwrap();
    node.client().put_object("photos", "early", "x").await.unwrap();
    archive(&place, &node, &node, 256).await;
    let first = segments(&place, "data").remove(0);
    node.client().put_object("photos", "later", "x").await.unwrap();
    node.client().put_object("photos", "Zq-private-Wx", "x").await.unwrap();
    archive(&place, &node, &node, 512).await;
    assert_eq!(succeeds(&place, &node, "--json scrub --accept-loss").json()["gaps"], json!([]));
    succeeds(&place, &node, "ledger verify");

    flip(&first, 100);
    assert_ne!(run(&place, &node, "ledger verify").code, 0, "a cache hides the loss");
    node.stop();
    let node = place.serve(&SMALL_SEGMENTS);
    succeeds(&place, &node, "erase --no-wait s3://photos/Zq-private-Wx");
    let scrub = run(&place, &node, "scrub");
    assert!(scrub.code == 3 && scrub.out.contains("--accept-loss"), "{scrub:?}");
    blocking(|| run(&place, &node, "status").provided(|ended| ended.out.contains("1 ledger segment is lost")));

    let gaps = json!([{ "first": 0, "last": 255 }]);
    assert_eq!(succeeds(&place, &node, "--json scrub --accept-loss").json()["gaps"], gaps);
    for command in ["ledger verify", "ledger verify --allow-gap=2:0-255"] {
        let refused = run(&place, &node, command);
        assert!(refused.code == 3 && refused.out.contains("--allow-gap=1:0-255"), "{refused:?}");
    }
    assert_eq!(succeeds(&place, &node, "--json ledger verify --allow-gap=1:0-255").json()["gaps"], gaps);
    succeeds(&place, &node, "erase s3://photos/Zq-private-Wx");
    assert!(!succeeds(&place, &node, "ledger log --limit 1000").out.contains("Zq-private-Wx"));
    assert_eq!(find(&place.path("data"), &["Zq-private-Wx"]), []);
    succeeds(&place, &node, "receipt get s3://photos/later --out receipt");
    assert!(run(&place, &node, "receipt get s3://photos/early --out none").err.contains("erased or lost"));
    is_operable(&place, &node);
    node.stop();
    let verified = place.run(&["ledger", "verify", "--data", "data"]);
    assert!(verified.code == 0 && verified.out.contains("0 to 255 are lost"), "{verified:?}");
    std::fs::create_dir_all(place.path("data/handovers")).unwrap();
    std::fs::write(place.path("data/handovers/2"), "invalid").unwrap();
    assert_eq!(place.run(&["ledger", "verify", "--data", "data"]).code, 3, "a gap excuses no other defect");
}

#[tokio::test]
async fn a_recent_entry_costs_its_tile_and_a_side_record_only_itself() {
    for loses_entry in [true, false] {
        let place = Place::new();
        let node = place.serve(&[]);
        node.client().create_bucket("photos").await.unwrap();
        for key in ["Zq-damaged-Wx", "intact"] {
            node.client().put_object("photos", key, "x").await.unwrap();
        }
        // Only a receipt waits until the ledger has the write.
        succeeds(&place, &node, "receipt get s3://photos/intact --out receipt");
        succeeds(&place, &node, "ledger verify");
        if loses_entry {
            flip(&place.path("data/ledger/entries"), 100);
        } else {
            flip_text(&place.path("data/ledger"), "Zq-damaged-Wx");
        }
        assert_eq!(run(&place, &node, "scrub").code, 3);
        succeeds(&place, &node, "scrub --accept-loss");
        let gaps = if loses_entry { json!([{ "first": 0, "last": 255 }]) } else { json!([]) };
        assert_eq!(succeeds(&place, &node, "--json ledger verify --allow-gap=1:0-255").json()["gaps"], gaps);
        assert_eq!(succeeds(&place, &node, "ledger log --since 1h").out.contains("intact"), !loses_entry);
        node.kill();
        is_operable(&place, &place.serve(&[]));
    }
}

#[tokio::test]
async fn a_member_without_the_archive_is_rescued_and_grows_again() {
    let place = Place::new();
    let first = place.serve(&["--bootstrap", "--mesh", &free_address(), "--ledger-segment", "256"]);
    first.client().create_bucket("photos").await.unwrap();
    let second = join(&place, "second", "data");
    change(&place, &first, &["add", "second"]);
    let last = archive(&place, &first, &second, 256).await;
    std::fs::create_dir(place.path("external")).unwrap();
    first.client().create_bucket("outside").await.unwrap();
    succeeds(&place, &first, &format!("vault add near {} --region eu", place.path("external").display()));
    succeeds(&place, &first, "bucket placement s3://outside --vaults near --force");
    eventually(async || first.client().put_object("outside", "large", vec![7; 300_000]).await).await;
    first.kill();
    second.kill();
    segments(&place, "second").iter().for_each(|path| std::fs::remove_file(path).unwrap());

    let rescue =
        format!("--json cluster rescue --from second --data new --name new --without-bodies --mesh {}", free_address());
    let made = place.run(&rescue.split(' ').collect::<Vec<_>>());
    let report = &made.json()["report"];
    assert_eq!(report["missing"].as_array().map(Vec::len), Some(1), "{made:?}");
    assert_eq!((&report["missing_segments"], &report["unchecked_in_vaults"]), (&json!(1), &json!(1)));
    let new = place.serve(&["--data", "new"]);
    assert_eq!(read_at(&place, &new, "counter").await, last.as_bytes(), "an old write was executed again");
    succeeds(&place, &new, "scrub --accept-loss");
    let third = join(&place, "third", "new");
    change(&place, &new, &["add", "third"]);
    assert_eq!(read_at(&place, &third, "counter").await, last.as_bytes());
    is_operable(&place, &third);
}

/// A stopped node with a full and a partial tile, which only the ledger's files hold, and a backup of the full tile.
async fn stopped_with_a_backup(place: &Place) {
    let node = place.serve(&[]);
    let client = node.client();
    client.create_bucket("photos").await.unwrap();
    for number in 0..130 {
        client.put_object("photos", &format!("early-{number}"), "x").await.unwrap();
    }
    while client.status().await.unwrap()["ledger"]["size"].as_u64() < Some(260) {
        client.put_object("photos", "filler", "x").await.unwrap();
    }
    std::fs::write(place.path("key"), "5a".repeat(32)).unwrap();
    succeeds(place, &node, "backup --to repository --key-file key");
    for key in ["late", "erased"] {
        client.put_object("photos", key, "x").await.unwrap();
    }
    // An erasure pads side records, and removes the state's copies of the entries so far.
    succeeds(place, &node, "erase s3://photos/erased");
    node.stop();
}

#[tokio::test]
async fn a_single_node_starts_without_any_one_file_of_its_ledger() {
    let place = Place::new();
    stopped_with_a_backup(&place).await;
    let remove = |name: &str| std::fs::remove_file(place.path("data/ledger").join(name)).unwrap();
    for name in ["hash-0", "hash-1", "mark", "side-index"] {
        remove(name);
        assert_eq!(place.run(&["ledger", "verify", "--data", "data"]).code, 3, "{name}");
        let node = place.serve(&[]);
        succeeds(&place, &node, "scrub");
        succeeds(&place, &node, "receipt get s3://photos/late --out receipt");
        node.stop();
    }

    remove("entries");
    let node = place.serve(&[]);
    assert_eq!(read_at(&place, &node, "late").await, b"x");
    blocking(|| run(&place, &node, "status").provided(|status| status.out.contains("has found damaged")));
    node.kill();
    let node = place.serve(&[]);
    let accepted = succeeds(&place, &node, "--json scrub --from repository --key-file key --accept-loss");
    assert_eq!(accepted.json()["gaps"], json!([{ "first": 256, "last": 511 }]), "the backup has the first tile");
    succeeds(&place, &node, "receipt get s3://photos/early-0 --out receipt");
    node.client().put_object("photos", "last", "x").await.unwrap();
    succeeds(&place, &node, "erase s3://photos/late");
    node.stop();

    remove("side");
    let node = place.serve(&[]);
    assert_eq!(run(&place, &node, "scrub").code, 3, "only an operator gives details up");
    succeeds(&place, &node, "scrub --accept-loss");
    succeeds(&place, &node, "ledger verify --allow-gap=1:256-511");
}

#[tokio::test]
async fn a_single_node_continues_after_the_loss_of_its_ledger_directory() {
    let place = Place::new();
    stopped_with_a_backup(&place).await;
    std::fs::remove_dir_all(place.path("data/ledger")).unwrap();
    let refused = place.run(&["serve", "--data", "data", "--s3", "127.0.0.1:0", "--admin", "off"]);
    assert!(refused.code == 1 && refused.err.contains("entangle ledger rebuild"), "{refused:?}");
    let rebuild = || place.run(&["ledger", "rebuild", "--data", "data"]);
    flip(&place.path("data/ledger-hashes"), 20);
    assert_eq!(rebuild().code, 1, "a wrong hash would fork the ledger");
    flip(&place.path("data/ledger-hashes"), 20);
    rebuild().succeeded().unwrap();

    let node = place.serve(&[]);
    assert_eq!(read_at(&place, &node, "late").await, b"x");
    blocking(|| run(&place, &node, "status").provided(|status| status.out.contains("has found damaged")));
    succeeds(&place, &node, "scrub --from repository --key-file key --accept-loss");
    succeeds(&place, &node, "receipt get s3://photos/early-0 --out receipt");
    succeeds(&place, &node, "ledger verify --allow-gap=1:256-511");
    succeeds(&place, &node, "backup --to repository --key-file key --verify");
}

#[tokio::test]
async fn zeroed_details_stay_damaged_until_a_backup_supplies_them() {
    let place = Place::new();
    let node = place.serve(&[]);
    node.client().create_bucket("photos").await.unwrap();
    std::fs::write(place.path("key"), "5a".repeat(32)).unwrap();
    let (side, mut len) = (place.path("data/ledger/side"), 0);
    for name in ["older", "newer"] {
        node.client().put_object("photos", name, "x").await.unwrap();
        succeeds(&place, &node, &format!("receipt get s3://photos/{name} --out receipt"));
        len = std::fs::read(&side).unwrap().len();
        succeeds(&place, &node, &format!("backup --to {name} --key-file key"));
    }
    let mut file = std::fs::File::options().write(true).open(side).unwrap();
    std::io::Write::write_all(&mut file, &vec![0; len]).unwrap();
    for command in ["scrub", "scrub --from older --key-file key", "scrub"] {
        assert_eq!(run(&place, &node, command).code, 3, "{command}");
    }
    succeeds(&place, &node, "scrub --from newer --key-file key");
    succeeds(&place, &node, "receipt get s3://photos/newer --out receipt");
}

#[tokio::test]
async fn a_loss_of_more_entries_than_a_scrub_names_is_accepted_at_once() {
    let place = Place::new();
    let node = place.serve(&[]);
    node.client().create_bucket("photos").await.unwrap();
    let objects = (0..1000).map(|key| format!("<Object><Key>{key}</Key></Object>")).collect::<Vec<_>>().concat();
    for _ in 0..11 {
        let request = client::Request::new(http::Method::POST, "/photos").query("delete", "");
        node.client().send_ok(request.body(format!("<Delete><Quiet>true</Quiet>{objects}</Delete>"))).await.unwrap();
    }
    eventually(async || {
        let size = node.client().status().await.unwrap()["ledger"]["size"].as_u64();
        size.filter(|size| *size > 11_000).ok_or("not sealed")
    })
    .await;
    let mut entries = std::fs::File::options().write(true).open(place.path("data/ledger/entries")).unwrap();
    std::io::Write::write_all(&mut entries, &vec![0; 10_240 * 128]).unwrap();
    let accepted = run(&place, &node, "--json scrub --accept-loss");
    assert_eq!(accepted.json()["gaps"], json!([{ "first": 0, "last": 10_239 }]), "{:.500}", accepted.out);
    blocking(|| run(&place, &node, "scrub").succeeded());
}

#[tokio::test]
async fn the_last_survivor_is_rescued_with_damaged_details() {
    assert!(rescue_after("ledger verify", |ledger| flip_text(ledger, "Zq-damaged-Wx")).await);
}

#[tokio::test]
async fn the_last_survivor_is_rescued_with_damaged_entries_of_its_journal() {
    rescue_after("ledger verify --allow-gap=1:0-255", |ledger| {
        let path =
            files(ledger).into_iter().find(|path| path.file_name().unwrap().to_string_lossy().starts_with("entries"));
        let (path, entry_len) = (path.unwrap(), ledger::Entry::LEN as u64);
        let len = path.metadata().unwrap().len();
        (1..len / entry_len).step_by(2).for_each(|back| flip(&path, len - back * entry_len + 20));
    })
    .await;
}

/// Returns whether the damage remained. The rescue repairs entries of which the state still has a copy.
async fn rescue_after(verify: &str, damage: fn(&Path)) -> bool {
    let place = Place::new();
    let first = place.serve(&["--bootstrap", "--mesh", &free_address()]);
    first.client().create_bucket("photos").await.unwrap();
    first.client().put_object("photos", "Zq-damaged-Wx", "x").await.unwrap();
    let second = join(&place, "second", "data");
    change(&place, &first, &["add", "second"]);
    read_at(&place, &second, "Zq-damaged-Wx").await;
    for body in ["older", "newer"] {
        eventually(async || second.client_with(&place, "data-keys").put_object("photos", "recent", body).await).await;
    }
    second.stop();
    first.kill();
    damage(&place.path("second/ledger"));

    let mesh = free_address();
    let rescue = ["cluster", "rescue", "--from", "second", "--data", "new", "--name", "new", "--mesh", &mesh];
    let refused = place.run(&rescue);
    let remains = refused.code != 0;
    if remains {
        assert!(refused.err.contains("--without-bodies"), "{refused:?}");
        place.run(&[&rescue[..], &["--without-bodies"]].concat()).succeeded().unwrap();
    }
    let new = place.serve(&["--data", "new"]);
    assert_eq!(read_at(&place, &new, "Zq-damaged-Wx").await, b"x");
    assert_eq!(read_at(&place, &new, "recent").await, b"newer");
    blocking(|| run(&place, &new, "status").provided(|ended| ended.out.contains("has found damaged") == remains));
    succeeds(&place, &new, "scrub --accept-loss");
    succeeds(&place, &new, "scrub");
    succeeds(&place, &new, verify);
    remains
}
