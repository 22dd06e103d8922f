//! Online backups, with a directory as the repository.

use std::cell::Cell;
use std::fs;
use std::path::Path;
use std::pin::Pin;

use bytes::Bytes;
use node::export::protocol::{Begun, Request, Step, decode, encode};
use node::export::snapshot::Kind;
use node::{GroupConfig, Node, NodeConfig, StartError, StorageConfig};
use recovery::backup::BackupError;
use recovery::repository::TakeOptions;
use recovery::repository::{
    self, BackupKey, Repository, RepositoryError, Restore, Restored, Source, SourceError, Taken,
};
use testkit::disk::files;
use testkit::requests::{self, bytes, create_bucket, delete, put, put_encrypted, read};
use testkit::wait::within;
use types::ReplicaId;

use crate::storage::{TIMEOUT, chunks, code_over_clouds, eager, rot, start, stored};

const LEN: usize = 140_000;

type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Asks its nodes in turn, like a load balancer. `between` runs after the snapshot is taken, and before it is read.
struct Balancer<'a> {
    nodes: Vec<&'a Node>,
    calls: Cell<usize>,
    between: Cell<Option<Pending<'a, ()>>>,
}

impl<'a> Balancer<'a> {
    fn of(nodes: &[&'a Node], between: impl Future<Output = ()> + 'a) -> Self {
        Self { nodes: nodes.to_vec(), calls: Cell::new(0), between: Cell::new(Some(Box::pin(between))) }
    }
}

impl Source for Balancer<'_> {
    fn call(&self, request: Bytes) -> Pending<'_, Result<Bytes, SourceError>> {
        Box::pin(async move {
            let node = self.nodes[self.calls.replace(self.calls.get() + 1) % self.nodes.len()];
            let mut attempts = 0;
            // A loaded machine may take a member for failed for a moment.
            let response = loop {
                match node.export("tester", &request).await {
                    Err(repository::ExportError::Write(_)) if attempts < 50 => attempts += 1,
                    response => break response?,
                }
                tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            };
            if let Some(between) = self.between.take() {
                between.await;
            }
            Ok(response)
        })
    }
}

pub(crate) fn open(root: &Path, secret: &str) -> Repository {
    fs::write(root.join("backup.key"), secret.repeat(32)).unwrap();
    let key = BackupKey::read(&root.join("backup.key")).unwrap();
    Repository::open(root.join("repository").to_str().unwrap(), (None, None), key, true).unwrap()
}

pub(crate) async fn take(repository: &Repository, node: &Node, verify: bool) -> Result<Taken, RepositoryError> {
    repository::take(
        repository,
        &Balancer::of(&[node], async {}),
        TakeOptions { verify, ..TakeOptions::default() },
        &mut |_| {},
    )
    .await
}

pub(crate) async fn supply_spares(repository: &Repository, node: &Node) -> u64 {
    let source = Balancer::of(&[node], async {});
    let mut supplier = repository::Supplier::begin(&source).await.unwrap();
    supplier.search_backups(repository, node.group_id().0, tempfile::tempfile().unwrap()).await.unwrap();
    supplier.sent()
}

pub(crate) fn wanted(root: &Path, name: &str) -> Restore {
    Restore {
        disks: Vec::new(),
        backup: None,
        policy: None,
        data: root.join(name),
        keys: root.join(format!("{name}-keys")),
        name: name.to_owned(),
        region: "elsewhere".to_owned(),
        mesh: "new:9700".to_owned(),
        without_bodies: false,
        replica_above: 0,
        members: None,
    }
}

pub(crate) async fn restore(repository: &Repository, wanted: Restore) -> Result<Restored, RepositoryError> {
    let (repository, runtime) = (repository.clone(), tokio::runtime::Handle::current());
    tokio::task::spawn_blocking(move || repository::restore(&repository, &wanted, &runtime, &mut |_| {})).await.unwrap()
}

pub(crate) fn serve(data: &Path, restored: &Restored) -> Node {
    let (cluster, members) = (restored.genesis.cluster, restored.genesis.members.clone());
    let faults = (members.len() as u32 - 1) / 2;
    let group = Some(GroupConfig { cluster, replica: ReplicaId(restored.replica), members, faults });
    Node::start(NodeConfig { reserve_len: 0, group, ..NodeConfig::new(data) }).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_the_state_at_its_start_and_outlives_members_and_vaults() {
    let (group, safe) = (start(3, StorageConfig::default(), 2).await, tempfile::tempdir().unwrap());
    let (node, repository) = (group.node(1), open(safe.path(), "k"));
    create_bucket(node, "plain").await;
    put(group.node(2), "plain", "small", b"before").await;
    put_encrypted(group.node(3), "plain", "secret", &bytes(7, LEN)).await;
    code_over_clouds(node, group.folder()).await;
    put(node, "photos", "coded", &bytes(8, LEN)).await;
    let meanwhile = async {
        put(group.node(2), "plain", "small", b"after").await;
        put(node, "plain", "later", b"after").await;
        delete(node, "photos", "coded").await;
    };
    let balancer = Balancer::of(&[group.node(1), group.node(2), group.node(3)], meanwhile);
    let taken = repository::take(&repository, &balancer, TakeOptions::default(), &mut |_| {}).await.unwrap();
    drop(balancer);
    assert_eq!(hex::encode(node.root_at(taken.backup.tree_size).unwrap()), taken.backup.root);
    let policy = ledger::policy::Policy::from_bytes(node.policy().as_bytes()).ok();
    group.stop().await;

    let restored = restore(&repository, Restore { policy, ..wanted(safe.path(), "new") }).await.unwrap();
    assert_eq!((&restored.backup, restored.replica, restored.objects), (&taken.backup, 4, 5));
    assert!(safe.path().join("new/restored").exists());
    let node = serve(&safe.path().join("new"), &restored);
    assert_eq!(hex::encode(node.root_at(taken.backup.tree_size).unwrap()), taken.backup.root);
    assert_eq!(read(&node, "plain", "small").await.unwrap(), b"before");
    assert_eq!(read(&node, "plain", "later").await, None);
    for (bucket, key, seed) in
        [("photos", "o0", 0), ("photos", "o1", 1), ("plain", "secret", 7), ("photos", "coded", 8)]
    {
        assert!(read(&node, bucket, key).await == Some(bytes(seed, LEN)), "{key}");
    }
    assert_eq!(put(&node, "plain", "new", b"x").await.order.id.replica, ReplicaId(4));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_collection_keeps_the_bodies_of_a_running_backup_and_no_others() {
    let (group, safe) = (start(3, eager(), 1).await, tempfile::tempdir().unwrap());
    let (node, repository) = (group.node(1), open(safe.path(), "k"));
    let names = || -> std::collections::BTreeSet<_> {
        (1..=3).flat_map(|node| chunks(&group, node)).map(|path| path.file_name().unwrap().to_owned()).collect()
    };
    let needed = names();
    let meanwhile = async {
        for seed in 1..=2 {
            put(group.node(2), "photos", "o0", &bytes(seed, LEN)).await;
            delete(group.node(3), "photos", "o0").await;
            within(TIMEOUT, async || names().is_subset(&needed).then_some(())).await;
        }
        assert_eq!((names().len(), needed.len()), (1, 1));
    };
    let balancer = Balancer::of(&[node], meanwhile);
    repository::take(&repository, &balancer, TakeOptions::default(), &mut |_| {}).await.unwrap();
    drop(balancer);
    within(TIMEOUT, async || names().is_empty().then_some(())).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_backup_writes_what_changed_and_old_ones_can_be_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let (root, node) = (folder.path(), Node::start(requests::config(&folder)).unwrap());
    let repository = open(root, "k");
    create_bucket(&node, "photos").await;
    // Enough inline bodies for more than one page of segments.
    for seed in 0..100 {
        put(&node, "photos", &format!("small {seed}"), &bytes(seed, 125_000)).await;
    }
    put(&node, "photos", "large", &bytes(100, 5 << 20)).await;
    let first = take(&repository, &node, false).await.unwrap();
    assert!(first.written_bytes >= first.backup.bytes && first.backup.bytes > 17_000_000, "{first:?}");
    let leaks = |bytes: &Vec<u8>| bytes.len() < 100_000 && bytes.windows(6).any(|window| window == b"photos");
    assert!(!files(&root.join("repository")).iter().map(|path| fs::read(path).unwrap()).any(|bytes| leaks(&bytes)));

    delete(&node, "photos", "small 3").await;
    put(&node, "photos", "large", &bytes(101, LEN)).await;
    let second = take(&repository, &node, false).await.unwrap();
    // The new body, the catalog, the ledger, and at most two segments around the deleted row.
    assert!((LEN as u64..4_800_000).contains(&second.written_bytes), "{second:?}");
    let older = Restore { backup: Some(first.backup.id.clone()), ..wanted(root, "older") };
    assert_eq!(restore(&repository, older).await.unwrap().objects, 101);

    let lock = root.join("repository/locks/backup-00");
    fs::write(&lock, "\n").unwrap();
    assert!(matches!(repository::prune(&repository, &mut |_| true).await, Err(RepositoryError::Locked)));
    fs::File::open(&lock).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    let pruned = repository::prune(&repository, &mut |backup| backup.id == first.backup.id).await.unwrap();
    assert!(pruned.backups == [first.backup.id] && pruned.bytes > 5 << 20 && !lock.exists(), "{pruned:?}");
    assert_eq!(repository.list().await.unwrap().0, [second.backup]);
    assert_eq!(restore(&repository, wanted(root, "newer")).await.unwrap().objects, 100);

    // No node has started to renew the lock of this restore.
    assert!(restore(&repository, Restore { members: Some(3), ..wanted(root, "spread") }).await.unwrap().is_locked);
    let lock = files(&root.join("repository/locks")).pop().unwrap();
    let yesterday = std::time::SystemTime::now() - std::time::Duration::from_secs(86_400);
    fs::File::open(&lock).unwrap().set_modified(yesterday).unwrap();
    assert!(matches!(repository::prune(&repository, &mut |_| true).await, Err(RepositoryError::Restoring(_))));

    fs::write(root.join("repository/locks/prune-00"), "\n").unwrap();
    let late = restore(&repository, Restore { members: Some(3), ..wanted(root, "late") }).await;
    assert!(matches!(late, Err(RepositoryError::Locked)), "{late:?}");
    assert!(matches!(take(&repository, &node, false).await, Err(RepositoryError::Locked)));
    node.shutdown().await;
}

/// Counts the requests that make a node read inline bodies, and can play a node that is older or lacks a body.
struct BodyReads<'a> {
    node: Balancer<'a>,
    is_older: bool,
    loses_segment: Cell<bool>,
    scans: Cell<usize>,
    segments: Cell<usize>,
}

impl<'a> BodyReads<'a> {
    fn of(node: &'a Node) -> Self {
        let node = Balancer::of(&[node], async {});
        Self { node, is_older: false, loses_segment: Cell::new(false), scans: Cell::new(0), segments: Cell::new(0) }
    }

    /// Takes a backup. Returns the pages of segments that were described by reading, and the segments that were fetched.
    async fn take(self, repository: &Repository) -> (usize, usize) {
        let taken = repository::take(repository, &self, TakeOptions::default(), &mut |_| {}).await.unwrap();
        assert!(taken.missing.is_empty(), "{taken:?}");
        (self.scans.get(), self.segments.get())
    }
}

impl Source for BodyReads<'_> {
    fn call(&self, request: Bytes) -> Pending<'_, Result<Bytes, SourceError>> {
        Box::pin(async move {
            let response = self.node.call(request.clone()).await?;
            match decode(&request).unwrap() {
                Request::Begin(_) if self.is_older => {
                    let mut begun: Begun = decode(&response).unwrap();
                    begun.lists_bodies = None;
                    return Ok(encode(&begun));
                }
                Request::Continue(_, Step::ListBodies(_) | Step::Rows(Kind::ListedBodies, ..)) if self.is_older => {
                    panic!("an older node does not know this request");
                }
                Request::Continue(_, Step::Segments(kind, _)) if kind.has_inline_bodies() => {
                    self.scans.update(|count| count + 1);
                }
                Request::Continue(_, Step::Rows(kind, ..)) if kind.has_inline_bodies() => {
                    self.segments.update(|count| count + 1);
                    if self.loses_segment.take() {
                        return Ok(Bytes::new());
                    }
                }
                _ => {}
            }
            Ok(response)
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_reads_only_changed_inline_bodies_unless_the_node_is_older_or_lacks_one() {
    let folder = tempfile::tempdir().unwrap();
    let (root, node) = (folder.path(), Node::start(requests::config(&folder)).unwrap());
    let repository = open(root, "k");
    create_bucket(&node, "photos").await;
    for seed in 0..40 {
        put(&node, "photos", &format!("small {seed}"), &bytes(seed, 100_000)).await;
    }
    assert!(BodyReads { is_older: true, ..BodyReads::of(&node) }.take(&repository).await.0 > 0);
    assert_eq!(restore(&repository, wanted(root, "older")).await.unwrap().objects, 40);
    assert_eq!(BodyReads::of(&node).take(&repository).await.0, 0);
    assert_eq!(BodyReads::of(&node).take(&repository).await, (0, 0));

    put(&node, "photos", "new", b"x").await;
    assert!(matches!(BodyReads::of(&node).take(&repository).await, (0, 1 | 2)));
    // Reading the bodies gives the same references as their digests, so the repository's segments are still reused.
    put(&node, "photos", "newer", b"y").await;
    let lacking = BodyReads { loses_segment: Cell::new(true), ..BodyReads::of(&node) };
    assert!(matches!(lacking.take(&repository).await, (1.., 2..=4)));
    assert_eq!(restore(&repository, wanted(root, "newer")).await.unwrap().objects, 42);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_and_other_keys_are_refused() {
    let (folder, other_folder) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (root, node) = (folder.path(), Node::start(requests::config(&folder)).unwrap());
    let (repository, other) = (open(root, "k"), Node::start(requests::config(&other_folder)).unwrap());
    let fails = async |repository: &Repository, wanted: Restore| {
        let error = restore(repository, wanted).await.unwrap_err();
        // Only downloads are worth keeping, and no node starts on them.
        let has_downloads = matches!(error, RepositoryError::Bodies(..));
        assert_eq!(root.join("new").exists(), has_downloads, "{error}");
        assert!(!root.join("new/format").exists() && !root.join("new-keys").exists(), "{error}");
        let _ = fs::remove_dir_all(root.join("new"));
        error
    };
    assert!(matches!(fails(&repository, wanted(root, "new")).await, RepositoryError::Empty));
    create_bucket(&node, "photos").await;
    put(&node, "photos", "large", &bytes(0, LEN)).await;
    take(&repository, &node, false).await.unwrap();

    let wrong = open(root, "x");
    assert!(matches!(take(&wrong, &node, false).await, Err(RepositoryError::WrongKey(_))));
    assert!(matches!(fails(&wrong, wanted(root, "new")).await, RepositoryError::WrongKey(_)));
    assert!(matches!(take(&repository, &other, false).await, Err(RepositoryError::OtherCluster(_))));
    let policy = ledger::policy::Policy::from_bytes(other.policy().as_bytes()).ok();
    assert!(matches!(
        fails(&repository, Restore { policy, ..wanted(root, "new") }).await,
        RepositoryError::Unverified(_)
    ));

    let mut blobs = files(&root.join("repository/blobs"));
    blobs.sort_by_key(|path| path.metadata().unwrap().len());
    rot(blobs.last().unwrap());
    let lost = fails(&repository, wanted(root, "new")).await;
    assert!(matches!(&lost, RepositoryError::Bodies(1, name) if name.contains("photos/large")), "{lost}");
    let partial = restore(&repository, Restore { without_bodies: true, ..wanted(root, "partial") }).await.unwrap();
    assert_eq!(partial.missing[0].key, "large");
    assert_eq!(take(&repository, &node, true).await.unwrap().repaired, 1);
    assert!(restore(&repository, wanted(root, "healed")).await.unwrap().missing.is_empty());
    files(&root.join("repository/blobs")).iter().for_each(|path| fs::remove_file(path).unwrap());
    assert!(matches!(fails(&repository, wanted(root, "new")).await, RepositoryError::Damaged(_)));

    stored(&root.join("data/vault")).iter().for_each(|path| rot(path));
    let lost = take(&repository, &node, false).await.unwrap_err();
    assert!(matches!(&lost, RepositoryError::Body(name, _) if name.contains("photos/large")), "{lost}");
    assert_eq!(repository.list().await.unwrap().0.len(), 2);
    let lenient = TakeOptions { without_bodies: true, ..TakeOptions::default() };
    let partial = repository::take(&repository, &Balancer::of(&[&node], async {}), lenient, &mut |_| {}).await.unwrap();
    assert!(partial.missing.first().unwrap().contains("photos/large"), "{partial:?}");
    assert!(matches!(fails(&repository, wanted(root, "new")).await, RepositoryError::Bodies(1, _)));

    fs::copy(other_folder.path().join("data-keys/cluster.key"), root.join("data-keys/cluster.key")).unwrap();
    let replaced = take(&repository, &node, false).await.unwrap_err();
    assert!(replaced.to_string().contains("cluster.key"), "{replaced}");
    node.shutdown().await;
    other.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_restore_resumes_only_from_its_backup_and_starts_no_node() {
    let folder = tempfile::tempdir().unwrap();
    let (root, node) = (folder.path(), Node::start(requests::config(&folder)).unwrap());
    let repository = open(root, "k");
    create_bucket(&node, "photos").await;
    for (key, len) in [("small", 100), ("large", LEN), ("larger", 2 * LEN)] {
        put(&node, "photos", key, &bytes(0, len)).await;
    }
    let first = take(&repository, &node, false).await.unwrap().backup;
    let (hidden, blob) = (root.join("hidden"), blob_of_len(root, LEN));
    fs::rename(&blob, &hidden).unwrap();
    assert!(matches!(restore(&repository, wanted(root, "new")).await, Err(RepositoryError::Bodies(1, _))));
    fs::rename(&hidden, &blob).unwrap();
    put(&node, "photos", "later", b"").await;
    let second = take(&repository, &node, false).await.unwrap().backup;
    node.shutdown().await;
    let other = restore(&repository, Restore { backup: Some(second.id), ..wanted(root, "new") }).await;
    assert!(
        matches!(other, Err(RepositoryError::Target(BackupError::OtherRestore { backup, .. })) if backup == first.id)
    );

    // A crash just before the end, when the keys are written and the state names the new node.
    let (source, asked, runtime) = (repository.clone(), wanted(root, "new"), tokio::runtime::Handle::current());
    let prepare = move || repository::prepare_restore(&source, &asked, &runtime, &mut |_| {}).unwrap().restored;
    let prepared = tokio::task::spawn_blocking(prepare).await.unwrap();
    assert_eq!((&prepared.backup, prepared.resumed, prepared.downloaded_bytes), (&first, true, LEN as u64));
    let refused = Node::start(NodeConfig::new(root.join("new"))).err().unwrap();
    assert!(matches!(refused, StartError::Restoring { .. }), "{refused}");
    // The keys of another node are never replaced.
    let foreign = restore(&repository, Restore { keys: root.join("data-keys"), ..wanted(root, "new") }).await;
    assert!(matches!(foreign, Err(RepositoryError::NotEmpty(_))) && root.join("data-keys/node.key").exists());

    let torn = [files(&root.join("new/downloads")).remove(0), stored(&root.join("new/vault")).remove(0)];
    let torn_len: u64 = torn.iter().map(|path| path.metadata().unwrap().len()).sum();
    torn.iter().for_each(|path| fs::write(path, b"").unwrap());
    let restored = restore(&repository, wanted(root, "new")).await.unwrap();
    assert_eq!((restored.objects, restored.downloaded_bytes), (3, torn_len));
    assert!(["new/downloads", "new/restoring", "new-keys/restoring"].iter().all(|name| !root.join(name).exists()));
    assert!(matches!(restore(&repository, wanted(root, "new")).await, Err(RepositoryError::NotEmpty(_))));
    let node = serve(&root.join("new"), &restored);
    assert!(read(&node, "photos", "larger").await == Some(bytes(0, 2 * LEN)));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn verification_finds_damage_that_only_older_backups_have_and_reads_shared_data_once() {
    let folder = tempfile::tempdir().unwrap();
    let (root, node) = (folder.path(), Node::start(requests::config(&folder)).unwrap());
    let (repository, mut ids) = (open(root, "k"), Vec::new());
    create_bucket(&node, "photos").await;
    put(&node, "photos", "always", &bytes(0, 1 << 20)).await;
    put(&node, "photos", "old", &bytes(1, 2 << 20)).await;
    for _ in 0..2 {
        ids.push(take(&repository, &node, false).await.unwrap().backup.id);
    }
    let older = files(&root.join("repository/blobs"));
    delete(&node, "photos", "old").await;
    let before = repository.downloaded_bytes();
    let third = take(&repository, &node, true).await.unwrap();
    let verified = repository::verify(&repository, Some(&third), &|_| true, &mut |_| {}).await.unwrap();
    let stored_len: u64 = older.iter().map(|path| path.metadata().unwrap().len()).sum();
    assert_eq!(repository.downloaded_bytes() - before, stored_len);
    ids.push(third.backup.id);
    assert_eq!(verified, repository::Verified { intact: ids.clone(), ..Default::default() });

    let damaged = async |oldest_kept: usize| {
        let taken = take(&repository, &node, true).await.unwrap();
        let is_kept = |id: &str| id >= ids[oldest_kept].as_str();
        let damaged = repository::verify(&repository, Some(&taken), &is_kept, &mut |_| {}).await.unwrap().damaged;
        damaged.into_iter().map(|backup| (backup.id, backup.only_bodies)).collect::<Vec<_>>()
    };
    rot(&blob_of_len(root, 2 << 20));
    assert_eq!(damaged(0).await, [(ids[0].clone(), true), (ids[1].clone(), true)]);
    assert!(damaged(2).await.is_empty(), "backups that are about to be deleted are not read");
    // The new backup replaces what it needs, and the rest is lost.
    older.iter().for_each(|path| fs::remove_file(path).unwrap());
    assert_eq!(damaged(0).await, [(ids[0].clone(), false), (ids[1].clone(), false)]);

    // Garbage is not taken for a newer format, and does not stop backups.
    let manifests = files(&root.join("repository/backups"));
    manifests.iter().for_each(|path| fs::write(path, [0xff; 100]).unwrap());
    assert_eq!(damaged(1).await.len(), manifests.len());
    let before = files(&root.join("repository")).len();
    let pruned = repository::prune(&repository, &mut |_| true).await;
    assert!(matches!(pruned, Err(RepositoryError::UnreadableManifest(_))), "{pruned:?}");
    assert_eq!(files(&root.join("repository")).len(), before);
    node.shutdown().await;
}

/// The file of the blob with this plain length.
fn blob_of_len(root: &Path, len: usize) -> std::path::PathBuf {
    let has_len = |path: &std::path::PathBuf| path.metadata().unwrap().len() == len as u64 + 29;
    files(&root.join("repository/blobs")).into_iter().find(has_len).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_decodes_shards_while_a_member_is_down() {
    let (mut group, safe) = (crate::shards::start(3, 3, StorageConfig::default()).await, tempfile::tempdir().unwrap());
    crate::shards::set_code(group.node(1), "photos", 2, 1).await;
    crate::shards::put_coded(&group, 4).await;
    group.stop_node(3).await;
    let repository = open(safe.path(), "k");
    take(&repository, group.node(1), false).await.unwrap();
    group.stop().await;
    let restored = restore(&repository, wanted(safe.path(), "new")).await.unwrap();
    let node = serve(&safe.path().join("new"), &restored);
    crate::storage::reads_all(&node, 4).await;
    node.shutdown().await;
}
