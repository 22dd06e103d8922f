//! What must be there after a restart, and what must not.

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, bail, ensure};
use client::{Client, Cursor, List};
use http::{HeaderMap, Method};
use tokio::task::JoinSet;

use super::BUCKET;
use super::model::{Known, Value};
use super::writer::{Contest, ContestOutcome, Upload, Writer, ask, describe, object};

/// What was checked.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Checked {
    pub(super) keys: u64,
    pub(super) unanswered_written: u64,
}

/// Size and ETag of an object.
type Listed = BTreeMap<String, (usize, String)>;

/// Checks every key of every writer, the keys they competed for, and that the listing says the same.
pub(super) async fn all(client: &Client, writers: &mut Vec<Writer>, contests: &[Contest]) -> anyhow::Result<Checked> {
    let mut checked = Checked::default();
    let mut seen = Listed::new();
    let mut running = JoinSet::new();
    for writer in writers.drain(..) {
        let client = client.clone();
        running.spawn(async move { check_writer(&client, writer).await });
    }
    while let Some(joined) = running.join_next().await {
        let (writer, found, written) = joined.context("a check panicked")??;
        checked.keys += writer.keys.len() as u64;
        checked.unanswered_written += written;
        seen.extend(found);
        writers.push(writer);
    }
    writers.sort_by_key(Writer::number);
    checked.keys += check_contests(client, contests).await?;
    check_listing(client, &seen).await?;
    Ok(checked)
}

/// The object's bytes and ETag, if there is one.
async fn read(client: &Client, key: &str) -> anyhow::Result<Option<(Vec<u8>, String)>> {
    let answer = ask(client, object(Method::GET, key)).await.with_context(|| format!("GET {key}"))?;
    match answer.status {
        200 => Ok(Some((answer.body, answer.etag.context("a GET without an ETag")?))),
        404 => Ok(None),
        _ => bail!("GET {key} was answered with {}", describe(&answer)),
    }
}

async fn check_writer(client: &Client, mut writer: Writer) -> anyhow::Result<(Writer, Listed, u64)> {
    complete_upload(client, &mut writer).await?;
    let (mut found, mut written) = (Listed::new(), 0);
    for (key, known) in &mut writer.keys {
        let object = read(client, key).await?;
        let value =
            known.judge(object.as_ref().map(|(bytes, _)| bytes.as_slice())).map_err(|why| anyhow!("{key}: {why}"))?;
        written += u64::from(known.unanswered.as_ref() == Some(&value));
        let etag = object.as_ref().map(|(_, etag)| etag.clone());
        if let Some((bytes, etag)) = object {
            found.insert(key.clone(), (bytes.len(), etag));
        }
        *known = Known { acknowledged: value, unanswered: None, etag };
    }
    Ok((writer, found, written))
}

/// An upload whose parts were acknowledged can still be completed.
async fn complete_upload(client: &Client, writer: &mut Writer) -> anyhow::Result<()> {
    let Some(Upload { target, parts, content }) = writer.upload.take() else { return Ok(()) };
    if parts.is_empty() {
        let aborted = client.abort_multipart_upload(&target).await;
        return aborted.context("an upload that was acknowledged cannot be aborted");
    }
    let completed = client.complete_multipart_upload(&target, &parts, HeaderMap::new()).await;
    completed.context("parts that were acknowledged cannot be completed")?;
    let known = Known { acknowledged: Value::Present(content), unanswered: None, etag: None };
    writer.keys.insert(target.key, known);
    Ok(())
}

/// Of those who tried to be the first, one was: the key holds what that one wrote.
async fn check_contests(client: &Client, contests: &[Contest]) -> anyhow::Result<u64> {
    let mut by_key: BTreeMap<&str, Vec<&Contest>> = BTreeMap::new();
    for contest in contests {
        by_key.entry(&contest.key).or_default().push(contest);
    }
    for (key, tries) in &by_key {
        let with = |outcome| tries.iter().filter(move |contest| contest.outcome == outcome);
        let won: Vec<_> = with(ContestOutcome::Won).collect();
        ensure!(won.len() <= 1, "{key}: {} writers were told that they were the first", won.len());
        let lost = with(ContestOutcome::Lost).count();
        let object = read(client, key).await?;
        match (&object, won.first()) {
            (Some((bytes, _)), Some(winner)) => {
                ensure!(winner.content.bytes() == *bytes, "{key} does not hold what its winner wrote");
            }
            (Some((bytes, _)), None) => {
                let by_one = with(ContestOutcome::Unanswered).any(|contest| contest.content.bytes() == *bytes);
                ensure!(by_one, "{key} holds {} bytes that nobody wrote", bytes.len());
            }
            (None, winner) => {
                ensure!(winner.is_none(), "{key} is missing, and its write was acknowledged");
                ensure!(lost == 0, "{key} is missing, and {lost} writers were refused because it was there");
            }
        }
    }
    Ok(by_key.len() as u64)
}

/// The listing has the same objects as the reads, with the same sizes and ETags.
async fn check_listing(client: &Client, seen: &Listed) -> anyhow::Result<()> {
    let mut listed = Listed::new();
    let mut next = Some(Cursor::default());
    while let Some(after) = next {
        let page = client.list(&List::objects(BUCKET).prefix("w").after(after)).await.context("the listing")?;
        for entry in page.entries {
            listed.insert(entry.key, (entry.size.try_into()?, entry.etag.context("a listed object has no ETag")?));
        }
        next = page.next;
    }
    let missing: Vec<_> = seen.iter().filter(|(key, _)| !listed.contains_key(*key)).collect();
    let extra: Vec<_> = listed.iter().filter(|(key, _)| !seen.contains_key(*key)).collect();
    ensure!(missing.is_empty() && extra.is_empty(), "the listing differs: not listed {missing:?}, not there {extra:?}");
    for (key, object) in seen {
        ensure!(listed.get(key) == Some(object), "{key} is listed as {:?} and read as {object:?}", listed.get(key));
    }
    Ok(())
}
