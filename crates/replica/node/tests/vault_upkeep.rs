//! What scrub, repair and garbage collection ask of vaults, counted by the vaults.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures::stream::{self, StreamExt as _};
use node::{Node, StorageConfig};
use testkit::cluster::Group;
use testkit::requests::{self, bytes, create_bucket, put};
use testkit::wait::within;
use types::Op;
use types::command::{CopyObject, Erase, Source};
use types::storage::VaultSpec;

use crate::cloud::{Cloud, code_over_three};
use crate::storage::{self, LEN, TIMEOUT, eager, reports, rule, scrub};

/// No slot of the scrub begins during a test.
const NEVER: Duration = Duration::from_secs(1 << 40);

async fn start(config: StorageConfig, objects: u64) -> (Group, [Cloud; 3]) {
    let group = storage::start(3, config, 0).await;
    let keys = [1, 2, 3].map(|node| group.node(node).config().keys.as_path());
    let clouds = code_over_three(group.node(1), &keys).await;
    // A member that has not executed the new placement yet would store the bodies on the members.
    within(TIMEOUT, async || group.node(2).placements().await.ok()).await;
    for seed in 0..objects {
        put(group.node(2), "photos", &format!("o{seed}"), &bytes(seed, LEN)).await;
    }
    reports(group.node(1), |report| report.bodies == objects).await;
    (group, clouds)
}

/// Waits for so many more repair passes.
async fn passes(node: &Node, count: u32) {
    let checked = || node.health().repair.map_or(0, |report| report.checked_ms);
    for _ in 0..count {
        let before = checked();
        within(10 * TIMEOUT, async || (checked() > before).then_some(())).await;
    }
}

/// Runs `work` until the vaults get no full listing meanwhile. On a loaded machine another member may take over repair,
/// and begins with one.
async fn without_full_listing(clouds: &[Cloud], work: impl AsyncFn()) {
    within(2 * TIMEOUT, async || {
        clouds.iter().for_each(|cloud| cloud.state().requests.clear());
        work().await;
        clouds.iter().zip(["/a/", "/b/", "/c/"]).all(|(cloud, all)| cloud.seen("LIST", all).is_empty()).then_some(())
    })
    .await;
}

async fn has_pieces(clouds: &[Cloud], count: usize) {
    within(TIMEOUT, async || clouds.iter().all(|cloud| cloud.pieces().len() == count).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_lists_nothing_while_all_is_well_and_notices_an_emptied_vault() {
    let (group, clouds) = start(StorageConfig { scrub_period: NEVER, ..eager() }, 4).await;
    let (node, bodies) = (group.node(1), Cell::new(4_u64));
    within(2 * TIMEOUT, async || {
        clouds.iter().for_each(|cloud| cloud.state().requests.clear());
        // Each attempt writes another key: an overwritten body would be garbage, which is listed and counted below.
        bodies.set(bodies.get() + 1);
        put(group.node(3), "photos", &format!("new-{}", bodies.get()), &bytes(9, LEN)).await;
        passes(node, 3).await;
        clouds
            .iter()
            .all(|cloud| cloud.seen("LIST", "").is_empty() && cloud.seen("GET", ".v1").is_empty())
            .then_some(())
    })
    .await;
    assert!(clouds.iter().all(|cloud| !cloud.seen("HEAD", ".v1").is_empty()));
    let vault = node.health().vaults.remove(0);
    let bodies = bodies.get();
    assert!(
        (70_000 * bodies..72_000 * bodies).contains(&vault.stored_bytes.unwrap()) && vault.monthly.is_some(),
        "{vault:?}"
    );

    clouds[0].state().objects.retain(|key, _| key.ends_with("marker"));
    within(TIMEOUT, async || (clouds[0].pieces().len() as u64 == bodies).then_some(())).await;
    clouds[1].state().objects.clear();
    within(TIMEOUT, async || node.health().vaults[1].unrecognised.then_some(())).await;
    reports(node, |report| report.under_replicated == bodies).await;
    within(TIMEOUT, async || group.node(3).adopt_vault("b").await.ok()).await;
    within(TIMEOUT, async || (clouds[1].pieces().len() as u64 == bodies).then_some(())).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_another_member_wrote_without_a_vault_or_copied_elsewhere_is_repaired() {
    let (group, clouds) = start(StorageConfig { scrub_period: NEVER, ..eager() }, 1).await;
    create_bucket(group.node(1), "copies").await;
    let place =
        async || group.node(1).set_placement("", Some("copies".to_owned()), rule(&["a", "b"], 1, 1), false).await;
    within(TIMEOUT, async || place().await.ok()).await;
    passes(group.node(1), 3).await;
    let source = Source { bucket: "photos".to_owned(), key: "o0".to_owned(), ..Source::default() };
    let copy = CopyObject { source, bucket: "copies".to_owned(), key: "o0".to_owned(), ..CopyObject::default() };
    requests::write(group.node(2), Op::CopyObject(copy)).await;
    has_pieces(&clouds[..2], 2).await;
    requests::delete(group.node(2), "copies", "o0").await;
    has_pieces(&clouds, 1).await;

    // Only member 3 cannot use the vault: its credentials have a typo.
    let file = group.node(3).config().keys.join("vaults/c.env");
    let mut group = group;
    std::fs::write(file, "AWS_ACCESS_KEY_ID=3\nAWS_SECRET_ACESS_KEY=x\n").unwrap();
    group.stop_node(3).await;
    group.start_node(3);
    group.is_ready(3).await;
    passes(group.node(1), 3).await;
    put(group.node(3), "photos", "o1", &bytes(1, LEN)).await;
    let is_coded = |cloud: &Cloud| cloud.pieces().iter().filter(|piece| piece.contains("-2-1-")).count() == 2;
    within(TIMEOUT, async || clouds.iter().all(is_coded).then_some(())).await;
    has_pieces(&clouds, 2).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_object_gives_its_space_back_without_a_full_listing() {
    let config = StorageConfig { scrub_period: NEVER, grace: Duration::from_millis(100), ..eager() };
    let (group, clouds) = start(config, 0).await;
    let round = Cell::new(0);
    without_full_listing(&clouds, async || {
        let key = format!("o{}", round.replace(round.get() + 1));
        put(group.node(2), "photos", &key, &bytes(0, LEN)).await;
        passes(group.node(1), 2).await;
        // Pieces are collected two hours after they were placed, which their names record.
        for cloud in &clouds {
            let piece = cloud.pieces().remove(0);
            let (folder, name) = piece.rsplit_once('/').unwrap();
            cloud.state().objects.insert(format!("{folder}/0000000000000001{}", &name[16..]), vec![0]);
        }
        requests::delete(group.node(3), "photos", &key).await;
        let is_collected = |cloud: &Cloud| !cloud.pieces().iter().any(|piece| piece.contains("/0000000000000001-"));
        within(TIMEOUT, async || clouds.iter().all(is_collected).then_some(())).await;
        clouds.iter().for_each(|cloud| cloud.state().objects.retain(|key, _| key.ends_with("marker")));
    })
    .await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_background_scrub_finds_a_deleted_piece() {
    let folder = tempfile::tempdir().unwrap();
    // No repair pass follows the one that the placement causes.
    let storage = StorageConfig { scrub_period: Duration::from_secs(3), repair_every: NEVER, ..eager() };
    let node = Node::start(node::NodeConfig { storage, ..requests::config(&folder) }).unwrap();
    create_bucket(&node, "photos").await;
    let clouds = code_over_three(&node, &[&node.config().keys]).await;
    reports(&node, |_| true).await;
    put(&node, "photos", "o0", &bytes(0, LEN)).await;
    let piece = clouds[2].pieces().remove(0);
    clouds[2].state().objects.remove(&piece);
    has_pieces(&clouds, 1).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn archived_pieces_are_written_again_and_never_count_as_lost() {
    let (group, clouds) = start(StorageConfig { scrub_period: NEVER, cache_len: 0, ..eager() }, 1).await;
    has_pieces(&clouds, 1).await;
    for cloud in &clouds {
        let pieces = cloud.pieces();
        cloud.state().archived = pieces;
    }
    let report = scrub(group.node(1)).await.findings.report;
    assert_eq!((report.unavailable, report.lost), (1, 0));

    clouds[1..].iter().for_each(|cloud| cloud.state().archived.clear());
    within(TIMEOUT, async || {
        scrub(group.node(1)).await;
        clouds[0].state().archived.is_empty().then_some(())
    })
    .await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_pieces_are_replaced_after_an_outage_and_if_they_cannot_be_read() {
    let (group, clouds) = start(StorageConfig { scrub_period: NEVER, cache_len: 0, ..eager() }, 1).await;
    has_pieces(&clouds, 1).await;
    let piece = clouds[0].pieces().remove(0);
    clouds[0].state().denies = Some("PUT");
    clouds[0].state().objects.get_mut(&piece).unwrap()[99] ^= 1;
    let damaged = clouds[0].state().objects[&piece].clone();
    within(TIMEOUT, async || (scrub(group.node(1)).await.findings.report.damaged > 0).then_some(())).await;
    passes(group.node(1), 3).await;
    clouds[0].state().denies = None;
    within(TIMEOUT, async || (clouds[0].state().objects[&piece] != damaged).then_some(())).await;

    clouds[0].state().unreadable = vec![piece];
    within(TIMEOUT, async || {
        scrub(group.node(1)).await;
        clouds[0].state().unreadable.is_empty().then_some(())
    })
    .await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_background_scrub_is_not_complete_while_a_vault_fails() {
    let folder = tempfile::tempdir().unwrap();
    let storage = StorageConfig { scrub_period: Duration::from_secs(3), repair_every: NEVER, ..eager() };
    let node = Node::start(node::NodeConfig { storage, ..requests::config(&folder) }).unwrap();
    create_bucket(&node, "photos").await;
    let clouds = code_over_three(&node, &[&node.config().keys]).await;
    put(&node, "photos", "o0", &bytes(0, LEN)).await;
    clouds[0].state().denies = Some("LIST");
    let failed_ms = u64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    // The other vaults are still read, for two rounds of the 256 slots.
    clouds[1].state().requests.clear();
    within(10 * TIMEOUT, async || (clouds[1].seen("LIST", "").len() > 520).then_some(())).await;
    assert!(node.health().scrubbed_ms <= Some(failed_ms));
    clouds[0].state().denies = None;
    within(10 * TIMEOUT, async || (node.health().scrubbed_ms > Some(failed_ms)).then_some(())).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nearest_member_reads_a_vault_for_the_scrub() {
    let (group, clouds) = start(StorageConfig { scrub_period: NEVER, ..StorageConfig::default() }, 0).await;
    put(group.node(1), "photos", "o0", &bytes(0, LEN)).await;
    clouds[0].state().near = Some("3-keys".to_owned());
    let piece = clouds[0].pieces().remove(0);
    within(TIMEOUT, async || {
        clouds[0].state().requests.clear();
        let report = scrub(group.node(1)).await.findings.report;
        let readers: Vec<_> = clouds[0].seen("GET", ".v1").into_iter().map(|seen| seen.access_key).collect();
        (readers == ["3-keys"] && report.vault_loads.unwrap()["a"].reader == 3).then_some(())
    })
    .await;
    clouds[0].state().objects.get_mut(&piece).unwrap()[99] ^= 1;
    let found = scrub(group.node(1)).await.findings;
    assert_eq!((found.report.damaged, found.report.repaired), (1, 1));
    assert!(!found.problems.iter().any(|problem| problem.contains("other bytes")), "a repaired piece is no problem");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_that_arrives_after_the_listing_of_a_scrub_is_not_lost() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(requests::config(&folder)).unwrap();
    for bucket in ["photos", "local"] {
        create_bucket(&node, bucket).await;
    }
    let clouds = code_over_three(&node, &[&node.config().keys]).await;
    for bucket in ["photos", "local"] {
        put(&node, bucket, "o0", &bytes(0, LEN)).await;
    }
    has_pieces(&clouds, 1).await;
    reports(&node, |_| true).await;
    // To the scrub, both bodies are in the middle of a move by another pass.
    let (copy, away) = (storage::stored(&node.config().data.join("vault")).remove(0), folder.path().join("away"));
    std::fs::rename(&copy, &away).unwrap();
    let pieces = clouds.each_ref().map(|cloud| {
        let piece = cloud.pieces().remove(0);
        cloud.state().objects.remove_entry(&piece)
    });
    clouds[0].state().holds = Some("LIST");
    clouds.iter().for_each(|cloud| cloud.state().requests.clear());
    within(TIMEOUT, async || node.start_scrub(None).await.ok()).await;
    within(TIMEOUT, async || clouds.iter().all(|cloud| !cloud.seen("LIST", "").is_empty()).then_some(())).await;
    std::fs::rename(&away, &copy).unwrap();
    clouds.iter().zip(pieces).for_each(|(cloud, piece)| cloud.state().objects.extend(piece));
    clouds[0].state().holds = None;

    let found = within(TIMEOUT, async || node.scrub_status().filter(|scrub| scrub.done)).await.findings;
    assert_eq!((found.report.bodies, found.report.lost, found.report.damaged), (2, 0, 0), "{found:?}");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_does_not_wait_for_a_body_that_a_sweep_listed_before_it_was_removed() {
    let folder = tempfile::tempdir().unwrap();
    let storage = StorageConfig { grace: Duration::from_millis(1), repair_every: Duration::from_millis(20), ..eager() };
    let node = Node::start(node::NodeConfig { storage, ..requests::config(&folder) }).unwrap();
    create_bucket(&node, "photos").await;
    let clouds = code_over_three(&node, &[&node.config().keys]).await;
    put(&node, "photos", "o0", &bytes(0, LEN)).await;
    let erase = Erase { bucket: "photos".to_owned(), key: "o0".to_owned(), told: None, spans_forks: false };
    let erasure = requests::write(&node, Op::Erase(erase)).await.order;
    within(TIMEOUT, async || node.erasure(erasure).await.unwrap().filter(node::Erasure::is_final)).await;
    assert!(clouds.iter().all(|cloud| cloud.pieces().is_empty()));
    node.shutdown().await;
}

/// Stores a body of a few bytes in the vaults, as only a gateway could.
async fn put_tiny(node: &Node, key: &str) {
    let (mut writer, content) = (node.place().unwrap(), bytes(0, 64));
    writer.set_bucket("photos");
    writer.delegate();
    writer.announce(node::grant::describe_chunk(&content), 0).await.unwrap();
    writer.store_for_gateway(content.clone().into()).await.unwrap();
    let placed = writer.finish().await.unwrap();
    requests::write(node, Op::PutObject(requests::put_object("photos", key, &content, placed))).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "stores 100,000 pieces, and counts requests over VAULT_IDLE_MINUTES (10) at the default settings"]
#[allow(clippy::print_stdout)]
async fn an_idle_cluster_sends_its_vaults_at_most_100_requests_an_hour() {
    let minutes: u64 = std::env::var("VAULT_IDLE_MINUTES").map_or(10, |minutes| minutes.parse().unwrap());
    let (group, clouds) = start(StorageConfig { scrub_period: NEVER, ..StorageConfig::default() }, 0).await;
    let node = group.node(1);
    stream::iter(0..33_334).for_each_concurrent(32, async |number| put_tiny(node, &format!("o{number}")).await).await;
    println!("{} pieces are stored", clouds.iter().map(|cloud| cloud.pieces().len()).sum::<usize>());
    // The first pass after the writes may list them.
    passes(node, 1).await;
    clouds.iter().for_each(|cloud| cloud.state().requests.clear());
    tokio::time::sleep(Duration::from_secs(60 * minutes + 30)).await;
    let seen: Vec<String> =
        clouds.iter().flat_map(|cloud| cloud.state().requests.clone()).map(|seen| seen.kind).collect();
    println!("{} requests in {minutes}.5 minutes: {seen:?}", seen.len());
    assert!(seen.len() as u64 * 60 <= 100 * minutes);

    let emptied = Instant::now();
    clouds[0].state().objects.clear();
    within(10 * TIMEOUT, async || node.health().vaults[0].unrecognised.then_some(())).await;
    println!("an emptied vault was noticed after {:?}", emptied.elapsed());
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_endpoint_in_the_credentials_refuses_a_new_vault_and_spares_one_in_use() {
    let (mut group, clouds) = start(StorageConfig { cache_len: 0, ..eager() }, 1).await;
    let keys = group.node(1).config().keys.clone();
    group.stop_node(1).await;
    for name in storage::CLOUDS.into_iter().chain(["new"]) {
        let text = "AWS_ACCESS_KEY_ID=edited\nAWS_SECRET_ACCESS_KEY=test-secret\nAWS_ENDPOINT_URL=http://127.0.0.1:1\n";
        std::fs::write(keys.join(format!("vaults/{name}.env")), text).unwrap();
    }
    group.start_node(1);
    group.is_ready(1).await;
    within(TIMEOUT, async || {
        storage::reads_all(group.node(1), 1).await;
        clouds.iter().flat_map(|cloud| cloud.seen("GET", ".v1")).find(|seen| seen.access_key == "edited")
    })
    .await;

    let cloud = Cloud::default();
    let endpoint = Some(cloud.listen().await);
    let spec = VaultSpec { name: "new".to_owned(), url: "s3://bucket".to_owned(), region: "a".to_owned(), endpoint };
    let refusal = group.node(1).add_vault("", spec).await.unwrap_err().to_string();
    assert!(refusal.contains("names another endpoint"), "{refusal}");
    assert!(cloud.state().requests.is_empty());
    group.stop().await;
}
