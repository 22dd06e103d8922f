//! Keys that a layer could change on their way: every route must name exactly the keys that were written.

use std::collections::BTreeMap;

use anyhow::Result;
use bench::random::Random;
use client::{Cursor, List, ListedObject, Request};
use http::Method;

use super::buckets::nested;
use super::scratch::Scratch;
use crate::product::deployment::s3::{Headers as _, once, put};
use crate::product::deployment::{Deployment, ROOT};
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::run::Run;

/// Each key has a neighbour that a wrong decoding, trimming or normalisation would turn it into.
const KEYS: [&str; 20] = [
    "a", "a ", " a", "a\r", "a\n", "a\r\n", "a\t", "a b", "a+b", "a%20b", "a&b", "a&amp;b", "a<]]>\"'", "a/b", "a//b",
    "a/./b", "a\\b", "a?b#c", "\u{e9}", "e\u{301}",
];
const WRITES: u64 = 20;
const PAGE_LEN: usize = 6;

/// The sizes of each key's versions, oldest first. A delete marker has none.
type Histories = BTreeMap<&'static str, Vec<Option<u64>>>;

/// Gives the keys random histories of puts, copies and deletions. Lists them, deletes some in one request, and lists again.
pub(super) fn list_and_delete(run: &mut Run, step: &Step) -> Result<()> {
    let (mut scratch, mut random) = (Scratch::versioned(run, ROOT)?, Random::new(step.number("order") as u64));
    let mut histories = Histories::new();
    for (key, size) in KEYS.into_iter().zip(1..) {
        scratch.put(&mut run.live, key, size)?;
        histories.insert(key, vec![Some(size)]);
    }
    for size in 100..100 + WRITES {
        let [key, source] = [(); 2].map(|()| KEYS[random.below(KEYS.len() as u64) as usize]);
        match (random.below(3), scratch.objects.get(source).copied()) {
            (0, _) => scratch.delete(&mut run.live, key)?,
            (1, Some(size)) if key != source => {
                let encoded: String = source.bytes().map(|byte| format!("%{byte:02X}")).collect::<Vec<_>>().concat();
                run.live.must(&once(put(&scratch.path(key), "").with("x-amz-copy-source", &scratch.path(&encoded))))?;
                scratch.objects.insert(key.to_owned(), size);
            }
            _ => scratch.put(&mut run.live, key, size)?,
        }
        histories.entry(key).or_default().push(scratch.objects.get(key).copied());
    }
    check_listings(run, &scratch.name, &histories)?;

    let mut objects = String::new();
    for key in KEYS.into_iter().filter(|_| random.chance(50)) {
        let escaped = key.chars().map(|letter| format!("&#{};", u32::from(letter))).collect::<Vec<_>>().concat();
        objects += &nested("Object Key", &escaped);
        scratch.objects.remove(key);
        histories.entry(key).or_default().push(None);
    }
    let request = Request { method: Method::POST, ..put(&scratch.name, nested("Delete", &objects)) };
    run.live.must(&once(request.query("delete", "")))?;
    check_listings(run, &scratch.name, &histories)?;
    scratch.finish(run, "an odd key has another object")
}

/// Keys come in the order of their bytes, and the versions and markers of a key in one sequence, newest first.
fn check_listings(run: &mut Run, bucket: &str, histories: &Histories) -> Result<()> {
    let all = histories.iter().flat_map(|(key, sizes)| sizes.iter().rev().map(|size| ((*key).to_owned(), *size)));
    let current = histories.iter().filter_map(|(key, sizes)| Some(((*key).to_owned(), Some((*sizes.last()?)?))));
    let listings = [(List::objects(bucket), Vec::from_iter(current)), (List::versions(bucket), all.collect())];
    for (list, expected) in listings {
        for (is_encoded, what) in
            [(true, "a listing has other keys or another order"), (false, "an XML parser reads another listing")]
        {
            let listed = entries(&mut run.live, &list, is_encoded, expected.len())?;
            let difference = listed.iter().zip(&expected).find(|(listed, expected)| listed != expected);
            run.note(bucket, Check::Outcome.that(listed == expected, what, (difference, listed.len(), expected.len())));
        }
    }
    Ok(())
}

/// Stops after `len_max` entries, because a changed marker can lead back to an earlier page.
fn entries(
    live: &mut Deployment,
    list: &List<ListedObject>,
    is_encoded: bool,
    len_max: usize,
) -> Result<Vec<(String, Option<u64>)>> {
    let (mut entries, mut next) = (Vec::new(), Some(Cursor::default()));
    while let Some(cursor) = next.filter(|_| entries.len() <= len_max) {
        let list = list.clone().page_len(PAGE_LEN).after(cursor);
        let mut request = list.request();
        request.query.retain(|(name, _)| is_encoded || name != "encoding-type");
        // XML 1.0 requires this of every parser. That of `client` keeps the text as it is.
        let document = String::from_utf8_lossy(&live.must(&request)?.body).replace("\r\n", "\n").replace('\r', "\n");
        let page = list.parse(document.as_bytes())?;
        entries
            .extend(page.entries.into_iter().map(|entry| (entry.key, (!entry.is_delete_marker).then_some(entry.size))));
        next = page.next;
    }
    Ok(entries)
}
