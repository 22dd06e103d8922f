//! Backup and restore: everything comes back, the log goes on, and what is not whole is refused.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ledger::SignedCheckpoint;
use node::keys::Keys;
use node::stopped::{GROUP, REPLICA, open_disk};
use node::{Node, StartError};
use recovery::backup::{BackupError, backup, restore};
use recovery::verify::verify;
use store::journal::{Journal, JournalOptions};
use tempfile::{TempDir, tempdir};
use testkit::disk::{copy_folder, files};
use testkit::requests;
use tokio::time::timeout;

use crate::filled;
use crate::filled::{Dump, check_receipts, config, dump, dump_node, fill, fingerprint, go_on, keys};

/// The record of the restore, and its block.
const TAKEOVER_ENTRIES: u64 = 2;

/// A restored node has everything of its source, and the record of the restore.
#[track_caller]
fn assert_continues(mut restored: Dump, source: &Dump) {
    assert!(restored.rows.remove(&(types::state::Table::Catalog, b"Lt".to_vec())).is_some());
    assert_eq!(restored.head.0, source.head.0 + TAKEOVER_ENTRIES);
    restored.entries.truncate(source.entries.len());
    assert_eq!(&Dump { head: source.head, ..restored }, source);
}

/// A filled folder and its backup.
struct Backed {
    folder: TempDir,
    data: PathBuf,
    file: PathBuf,
    receipts: Vec<Vec<u8>>,
}

async fn backed() -> Backed {
    let folder = tempdir().unwrap();
    let data = folder.path().join("data");
    let receipts = fill(&data).await;
    go_on(&data).await;
    let file = folder.path().join("backup.entangle");
    let before = fingerprint(&data);
    let made = backup(&data, &keys(&data), &file, &mut |_| {}).unwrap();
    assert_eq!(fingerprint(&data), before, "a backup changed the folder");
    assert_eq!(made.bytes, fs::metadata(&file).unwrap().len());
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 3, "data, keys, backup and nothing else");
    Backed { folder, data, file, receipts }
}

#[tokio::test(flavor = "multi_thread")]
async fn everything_comes_back_and_the_log_goes_on() {
    let Backed { folder, data, file, receipts } = backed().await;
    let expected = dump(&data).await.unwrap();
    let restored = folder.path().join("restored");
    let keys = keys(&data);
    let report = restore(&file, &restored, &keys, &mut |_| {}).unwrap();
    assert_eq!(report.tree_size, expected.head.0);
    let verified = verify(&restored, &keys, &mut |_| {}).unwrap();
    assert_eq!((verified.findings, verified.notes), (vec![], vec![]), "what nothing refers to is not restored");
    assert_eq!(verified.tree_size, report.tree_size + TAKEOVER_ENTRIES);

    let settings = || node::NodeConfig { keys: keys.clone(), ..config(&restored) };
    let node = Node::start(settings()).unwrap();
    assert_continues(dump_node(&node).await.unwrap(), &expected);
    check_receipts(&node.policy(), &receipts);
    let old = SignedCheckpoint::from_bytes(&node.checkpoint()).unwrap().checkpoint().clone();
    let written = requests::put(&node, "plain", "after", b"the restore").await;
    assert!(written.order.timestamp.0 > 0);
    node.included(written.order).await;
    let new = SignedCheckpoint::from_bytes(&node.checkpoint()).unwrap().checkpoint().clone();
    assert!(new.size > old.size);
    check_receipts(&node.policy(), &[written.receipt.unwrap()]);
    let incarnation = node.status().incarnation;
    assert!(incarnation > 1 << 16, "a restored node skips incarnations: {incarnation}");
    node.shutdown().await;
    drop(node);
    let node = Node::start(settings()).unwrap();
    assert_eq!(requests::read(&node, "plain", "after").await.unwrap(), b"the restore");
    assert_eq!(node.status().incarnation, incarnation + 1);
    node.shutdown().await;
    assert_eq!(verify(&restored, &keys, &mut |_| {}).unwrap().findings, []);
    // A backup of what was restored restores too.
    let again = folder.path().join("again.entangle");
    backup(&restored, &keys, &again, &mut |_| {}).unwrap();
    restore(&again, &folder.path().join("twice"), &keys, &mut |_| {}).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_trims_its_journal_after_a_single_write() {
    let folder = tempdir().unwrap();
    let [data, file, restored] = ["data", "file", "restored"].map(|name| folder.path().join(name));
    let source = Node::start(config(&data)).unwrap();
    requests::create_bucket(&source, "plain").await;
    let cluster = source.cluster();
    source.shutdown().await;
    drop(source);
    let keys = keys(&data);
    backup(&data, &keys, &file, &mut |_| {}).unwrap();
    // The restore must come after the clock ceiling of the source, as it does outside tests.
    tokio::time::sleep(Duration::from_nanos(2 * types::limits::CLOCK_CEILING_NS)).await;
    restore(&file, &restored, &keys, &mut |_| {}).unwrap();
    let cut = {
        let (disk, signer) = (open_disk(restored.join("journal")).unwrap(), Keys::open(&keys, false).unwrap().node);
        let (journal, _) = Journal::open(disk, JournalOptions::new(cluster, REPLICA), signer).unwrap();
        dace::Base::cut_of(&journal.base(GROUP).unwrap().bytes).unwrap()
    };

    let settings = node::NodeConfig { keys, first_checkpoint_after: Duration::ZERO, ..config(&restored) };
    let node = Node::start(settings).unwrap();
    requests::put(&node, "plain", "after", b"the restore").await;
    let stopped = timeout(Duration::from_secs(2), node.failed()).await;
    assert!(stopped.is_err(), "{stopped:?}");
    assert_eq!(requests::read(&node, "plain", "after").await.unwrap(), b"the restore");
    node.shutdown().await;
    // This fails even on a machine that is too slow to reach the trim in time.
    assert_eq!(cut, cut.tick_end());
}

#[tokio::test(flavor = "multi_thread")]
async fn what_the_journal_holds_above_the_state_is_in_the_backup() {
    let folder = tempdir().unwrap();
    let data = folder.path().join("data");
    fill(&data).await;
    let expected = dump(&data).await.unwrap();
    // All of it is above a state that is gone.
    fs::remove_dir_all(data.join("state")).unwrap();
    fs::create_dir(data.join("state")).unwrap();
    let file = folder.path().join("backup");
    backup(&data, &keys(&data), &file, &mut |_| {}).unwrap();
    let restored = folder.path().join("restored");
    restore(&file, &restored, &keys(&data), &mut |_| {}).unwrap();
    copy_folder(&keys(&data), &keys(&restored));
    assert_continues(dump(&restored).await.unwrap(), &expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_is_not_whole_leaves_nothing_behind() {
    let Backed { folder, data, file, .. } = backed().await;
    let keys = keys(&data);
    let whole = fs::read(&file).unwrap();
    let target = folder.path().join("target");
    let refused = |bytes: &[u8], what: &str| {
        let changed = folder.path().join("changed");
        fs::write(&changed, bytes).unwrap();
        let error = restore(&changed, &target, &keys, &mut |_| {}).unwrap_err();
        assert!(matches!(error, BackupError::Refused { .. }), "{what}: {error}");
        assert!(!target.exists(), "{what} left something behind");
    };
    let mut random = blake3::Hasher::new().update(b"flips").finalize_xof();
    for _ in 0..40 {
        let mut word = [0; 8];
        random.fill(&mut word);
        let at = usize::try_from(u64::from_be_bytes(word) % whole.len() as u64).unwrap();
        let mut changed = whole.clone();
        changed[at] ^= 1 << (word[0] % 8);
        refused(&changed, &format!("a flip at {at}"));
    }
    for len in [0, 10, 16, 64, whole.len() / 2, whole.len() - 1] {
        refused(&whole[..len], &format!("a cut at {len}"));
    }
    refused(&[&whole[..], b"x"].concat(), "a byte behind the end");
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_say_what_to_do() {
    let Backed { folder, data, file, .. } = backed().await;
    let keys = keys(&data);
    let error = backup(&data, &keys, &file, &mut |_| {}).unwrap_err();
    assert!(matches!(error, BackupError::Exists(_)), "{error}");
    let error = restore(&file, &data, &keys, &mut |_| {}).unwrap_err();
    assert!(matches!(error, BackupError::NotEmpty(_)), "{error}");

    // The keys of another node.
    let other = folder.path().join("other");
    Node::start(config(&other)).unwrap().shutdown().await;
    let error = restore(&file, &folder.path().join("x"), &filled::keys(&other), &mut |_| {}).unwrap_err();
    assert!(matches!(error, BackupError::Keys { .. }), "{error}");
    assert!(!folder.path().join("x").exists());

    // A damaged folder gives no backup.
    let chunk = files(&data.join("vault")).into_iter().find(|path| fs::metadata(path).unwrap().len() == 300_000);
    let chunk = chunk.unwrap();
    let mut bytes = fs::read(&chunk).unwrap();
    bytes[100] ^= 1;
    fs::write(&chunk, bytes).unwrap();
    let to = folder.path().join("unsound");
    let error = backup(&data, &keys, &to, &mut |_| {}).unwrap_err();
    assert!(matches!(error, BackupError::Unsound(_)), "{error}");
    assert!(
        fs::read_dir(folder.path()).unwrap().all(|entry| !entry
            .unwrap()
            .file_name()
            .to_string_lossy()
            .contains("unsound"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_restore_is_repeated_with_the_same_command() {
    let Backed { folder, data, file, .. } = backed().await;
    let (restored, crashed) = (folder.path().join("restored"), folder.path().join("crashed"));
    let mut crash = |step: recovery::progress::Progress| {
        if step.phase == "restoring" && !crashed.exists() {
            copy_folder(&restored, &crashed);
        }
    };
    let expected = restore(&file, &restored, &keys(&data), &mut crash).unwrap();
    let refused = Node::start(config(&crashed)).err().unwrap();
    assert!(matches!(refused, StartError::Restoring { .. }), "{refused}");
    assert_eq!(restore(&file, &crashed, &keys(&data), &mut |_| {}).unwrap(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_half_restored_folder_starts_no_node() {
    let Backed { folder, data, file, .. } = backed().await;
    let restored = folder.path().join("restored");
    restore(&file, &restored, &keys(&data), &mut |_| {}).unwrap();
    // What a power cut just before the end would leave.
    fs::remove_file(restored.join("format")).unwrap();
    copy_folder(&keys(&data), &keys(&restored));
    let refused = Node::start(config(&restored)).err().unwrap();
    assert!(matches!(refused, StartError::NotOurs { .. }), "{refused}");
    let error = restore(&file, &restored, &keys(&data), &mut |_| {}).unwrap_err();
    assert!(matches!(error, BackupError::NotEmpty(_)), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_never_signs_below_the_backup() {
    let Backed { folder, data, file, .. } = backed().await;
    let restored = folder.path().join("restored");
    let keys = keys(&data);
    restore(&file, &restored, &keys, &mut |_| {}).unwrap();
    // State and ledger of an empty node under the restored journal: what was signed is missing.
    for part in ["state", "ledger"] {
        fs::remove_dir_all(restored.join(part)).unwrap();
        fs::create_dir(restored.join(part)).unwrap();
    }
    let settings = node::NodeConfig { keys, ..config(&restored) };
    assert!(Node::start(settings).is_err());
}

#[test]
fn nothing_is_backed_up_from_nothing() {
    let folder = tempdir().unwrap();
    let none = folder.path().join("none");
    let to = folder.path().join("to");
    assert!(matches!(backup(&none, &keys(&none), &to, &mut |_| {}), Err(BackupError::Start(_))));
    assert!(!to.exists() && !Path::new(&none).exists());
}
