//! The grown cluster has the properties that other tests rely on.

use std::path::Path;
use std::time::Instant;

use testkit::grown::{CHUNK_BUCKET, Cluster, Journal, OBJECT_LEN, Recipe, STATE_BUCKET};
use testkit::wait::{ensure, eventually};

const RECIPE: Recipe = Recipe::SCALED;

/// A grown cluster of this build.
pub(crate) async fn grown(members: u32, settings: &[(&'static str, &str)]) -> Cluster {
    Cluster::start(Path::new(env!("CARGO_BIN_EXE_entangle")), members, RECIPE, settings).await.unwrap()
}

#[tokio::test]
async fn a_grown_cluster_has_old_journals_many_chunks_narrow_links_and_small_volumes() {
    let mut cluster = grown(3, &[]).await;
    let mut chunk_files = 0;
    for data in [1, 2, 3].map(|member| cluster.data(member)) {
        let journal = Journal::of(&data);
        assert!(journal.trimmed_segments >= RECIPE.trimmed_segments && journal.segment_len == 8 << 20, "{journal:?}");
        chunk_files += testkit::disk::files(&data.join("vault")).len() as u64;
    }
    assert!(chunk_files >= 2 * RECIPE.chunks, "{chunk_files}");

    // A new member needs the whole state, at the rate of its link.
    let began = Instant::now();
    let new = cluster.add_member().await.unwrap();
    RECIPE.check(&cluster.client(new)).await.unwrap();
    assert!(cluster.network.received_len(new) > RECIPE.state_len());
    assert!(began.elapsed().as_secs() >= 8 * RECIPE.state_len() / RECIPE.link_bits_per_second);

    // Uploads fill a volume, although the machine has space.
    let client = cluster.client(1);
    cluster.leave_free(1, 4 * OBJECT_LEN);
    let mut uploads = 0..;
    eventually(async || {
        let key = format!("new/{}", uploads.next().unwrap());
        let written = client.put_object(CHUNK_BUCKET, &key, vec![7; OBJECT_LEN as usize]).await.map(drop);
        let is_full = matches!(&written, Err(client::Error::Refused(refused)) if refused.message.contains("reserve"));
        ensure(is_full, written)
    })
    .await;
    cluster.leave_free(1, 1 << 30);
    eventually(async || client.put_object(STATE_BUCKET, "new", "fits again").await).await;
}
