//! The scene about bucket snapshots: a bucket is emptied and rolled back, and its snapshot is verified offline.

use std::time::Instant;

use anyhow::Context as _;
use api::snapshots::{HistoryChange, Point};
use ledger::Policy;

use super::failed;
use super::story::{Story, ms};
use super::world::{PATIENCE, World, patiently};
use crate::commands::snapshot::export::Export;
use crate::commands::snapshot::verify::Verification;
use crate::progress::Progress;

const BUCKET: &str = "dataset";
const NAME: &str = "v1";
const FILES: [(&str, &str); 3] =
    [("labels.csv", "cat,1\ndog,2\n"), ("samples/1.txt", "purrs\n"), ("samples/2.txt", "barks\n")];

pub(super) async fn tell(story: &mut Story, world: &World) -> anyhow::Result<()> {
    undo(story, world).await?;
    prove(story, world).await
}

async fn undo(story: &mut Story, world: &World) -> anyhow::Result<()> {
    let (home, far) = world.regions.first().zip(world.regions.last()).context("there are regions")?;
    patiently(|| home.client.create_bucket(BUCKET)).await?;
    for (key, text) in FILES {
        home.put(BUCKET, key, text).await?;
    }
    let create = HistoryChange::Create { name: NAME.to_owned(), retain_until_ms: None };
    patiently(|| home.client.api().change_history(BUCKET, &create)).await?;
    for (key, _) in FILES {
        patiently(|| home.client.delete_object(BUCKET, key)).await?;
        if home.client.open_object(BUCKET, key).await.is_ok() {
            return Err(failed(format!("{key} is still there after its deletion")));
        }
    }
    story.step(
        "snapshot",
        format!("{NAME} of s3://{BUCKET} is taken, and then all its {} objects are deleted", FILES.len()),
    );
    let rollback =
        HistoryChange::Rollback { at: Point::Snapshot(NAME.to_owned()), keep_lifecycle: false, settings: false };
    let began = Instant::now();
    patiently(|| home.client.api().change_history(BUCKET, &rollback)).await?;
    let took = ms(began.elapsed());
    for (key, text) in FILES {
        if far.read(BUCKET, key, text.len()).await? != text.as_bytes() {
            return Err(failed(format!("{} read different bytes of {key} after the rollback", far.name)));
        }
    }
    story.step("undo", format!("rolled back in {took}: {} reads every object again", far.name));
    Ok(())
}

async fn prove(story: &mut Story, world: &World) -> anyhow::Result<()> {
    let home = world.regions.first().context("there are regions")?;
    let seal = HistoryChange::Seal { name: NAME.to_owned() };
    patiently(|| home.client.api().change_history(BUCKET, &seal)).await?;
    let began = Instant::now();
    loop {
        let history = patiently(|| home.client.api().history(BUCKET)).await?.into_inner();
        if history.snapshots.into_iter().any(|snapshot| snapshot.seal.is_some_and(|seal| seal.proof.is_some())) {
            break;
        }
        if began.elapsed() > PATIENCE {
            return Err(failed("the members did not seal the snapshot"));
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    let (directory, mut progress) = (&world.path("export"), Progress::new(&story.console));
    let export = Export { client: &home.client, bucket: BUCKET, name: NAME, directory, customer_keys: &[] };
    let seal = export.write_proof(false, &mut progress).await?;
    export.write_objects(&seal, &mut progress).await?;
    let policy = &Policy::from_bytes(home.node.policy().as_bytes())?;
    let verification = Verification { directory, export: directory, policy, customer_keys: &[], root: None };
    let intact = verification.run(&mut progress)?;
    std::fs::write(directory.join(FILES[0].0), "cat,2\ndog,1\n")?;
    let changed = verification.run(&mut progress)?;
    drop(progress);
    if (intact.problem_count, changed.problem_count) != (0, 1) {
        return Err(failed("the verification of the snapshot missed a changed file, or refused an intact one"));
    }
    let objects = intact.seal.count;
    story.step("data set", format!("{NAME} sealed and exported: exactly these {objects} files, verified offline"));
    story.step("changed file", format!("two labels swapped in {}: refused", FILES[0].0));
    Ok(())
}
