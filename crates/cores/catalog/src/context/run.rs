//! The command that is being executed, with its changes and facts so far.

use std::collections::BTreeMap;
use std::sync::Arc;

use types::command::Command;
use types::fact::Fact;
use types::state::ReadError;
use types::{OrderKey, Refusal, Timestamp};

use super::stop::Stop;
use crate::draft::Draft;
use crate::query;
use crate::rows::{BucketRow, key};

/// The most entries in each map of [`SharedRows`].
const CACHED_MAX: usize = 256;

/// The execution of one command.
pub(crate) struct Run<'a> {
    pub(crate) draft: Draft<'a>,
    pub(crate) timestamp: Timestamp,
    /// The order key of the first item.
    first: OrderKey,
    pub(crate) command: &'a Command,
    pub(crate) facts: Vec<Fact>,
    /// `None` unless a put or a batch is executed.
    cache: Option<&'a mut SharedRows>,
}

impl<'a> Run<'a> {
    pub(crate) fn new(
        draft: Draft<'a>,
        first: OrderKey,
        command: &'a Command,
        cache: Option<&'a mut SharedRows>,
    ) -> Self {
        Self { draft, timestamp: first.timestamp, first, command, facts: Vec::with_capacity(1), cache }
    }

    /// Moves to a command of a batch. Its refusal keeps the changes of the commands before it.
    pub(crate) fn begin_item(&mut self, item: u32, command: &'a Command) {
        (self.first.item, self.command) = (item, command);
        self.draft.savepoint();
    }

    /// The row of a bucket, if the bucket exists.
    pub(crate) fn bucket(&mut self, name: &str) -> Result<Option<Arc<BucketRow>>, ReadError> {
        if let Some(row) = self.cache.as_ref().and_then(|cache| cache.buckets.get(name)) {
            return Ok(Some(Arc::clone(row)));
        }
        let row = self.draft.row::<BucketRow>(&key::bucket(name))?.map(Arc::new);
        if let (Some(cache), Some(row)) = (&mut self.cache, &row) {
            insert_bounded(&mut cache.buckets, name, Arc::clone(row));
        }
        Ok(row)
    }

    /// The order key of one of the command's items.
    pub(crate) fn order(&self, item: usize) -> OrderKey {
        let item = u32::try_from(item).expect("a command has at most 1,000 items");
        OrderKey { item: self.first.item + item, ..self.first }
    }

    /// Whether what a gateway judged by still holds. Before the retry window: a refusal is not kept there, and what is kept is not
    /// told to whom it may not be told any more. Of a bucket that is gone the operation says so.
    pub(crate) fn is_judged_well(&mut self) -> Result<bool, ReadError> {
        for judged in &self.command.judged {
            if self.cache.as_ref().is_some_and(|cache| cache.current.get(&judged.bucket) == Some(&judged.access)) {
                continue;
            }
            let is_current = if let Some(id) = judged.as_key() {
                query::access_key(&self.draft, id)?.is_some_and(|row| row.order == judged.access)
            } else if let Some(name) = judged.as_role() {
                query::role(&self.draft, name)?.is_some_and(|row| row.order == judged.access)
            } else {
                self.bucket(&judged.bucket)?.is_none_or(|row| row.access() == judged.access)
            };
            if !is_current {
                return Ok(false);
            }
            if let Some(cache) = &mut self.cache {
                insert_bounded(&mut cache.current, &judged.bucket, judged.access);
            }
        }
        Ok(true)
    }
}

/// What consecutive puts and batches have read of buckets and identities. Neither changes those rows, so each is decoded once.
#[derive(Default)]
pub(crate) struct SharedRows {
    /// The access versions that were found to be current, by name.
    current: BTreeMap<String, OrderKey>,
    buckets: BTreeMap<String, Arc<BucketRow>>,
}

fn insert_bounded<T>(map: &mut BTreeMap<String, T>, name: &str, value: T) {
    if map.len() >= CACHED_MAX {
        map.clear();
    }
    map.insert(name.to_owned(), value);
}

/// The bucket, or the refusal that there is none.
pub(crate) fn bucket_row(draft: &Draft<'_>, name: &str) -> Result<BucketRow, Stop> {
    Ok(draft.row(&key::bucket(name))?.ok_or(Refusal::NoSuchBucket)?)
}

/// The bucket, if this group serves the key.
pub(crate) fn serving_row(draft: &Draft<'_>, bucket: &str, object: &str) -> Result<BucketRow, Stop> {
    let row = bucket_row(draft, bucket)?;
    row.admits(Some(object))?;
    Ok(row)
}
