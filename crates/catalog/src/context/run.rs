//! The command that is being executed, with its changes and facts so far.

use std::rc::Rc;

use types::command::{AccessVersion, Command};
use types::fact::Fact;
use types::state::{ReadError, StateRead};
use types::{OrderKey, Refusal, Timestamp};

use super::stop::Stop;
use crate::draft::Draft;
use crate::query;
use crate::rows::{BucketRow, key};

/// The execution of one command.
pub(crate) struct Run<'a> {
    pub(crate) draft: Draft<'a>,
    pub(crate) timestamp: Timestamp,
    /// The order key of the first item.
    first: OrderKey,
    pub(crate) command: &'a Command,
    pub(crate) facts: Vec<Fact>,
    /// `None` unless a batch is executed.
    cache: Option<BatchCache<'a>>,
}

impl<'a> Run<'a> {
    pub(crate) fn new(state: &'a dyn StateRead, first: OrderKey, command: &'a Command) -> Self {
        let facts = Vec::with_capacity(1);
        Self { draft: Draft::new(state), timestamp: first.timestamp, first, command, facts, cache: None }
    }

    /// Moves to a command of a batch. Its refusal keeps the changes of the commands before it.
    pub(crate) fn begin_item(&mut self, item: u32, command: &'a Command) {
        (self.first.item, self.command) = (item, command);
        self.cache.get_or_insert_default();
        self.draft.savepoint();
    }

    /// The row of a bucket, if the bucket exists.
    pub(crate) fn bucket(&mut self, name: &str) -> Result<Option<Rc<BucketRow>>, ReadError> {
        let mut known = self.cache.iter().flat_map(|cache| &cache.buckets);
        if let Some((_, row)) = known.find(|(known, _)| known == name) {
            return Ok(Some(Rc::clone(row)));
        }
        let row = self.draft.row(&key::bucket(name))?.map(Rc::new);
        if let (Some(cache), Some(row)) = (&mut self.cache, &row) {
            cache.buckets.push((name.to_owned(), Rc::clone(row)));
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
            if self.cache.as_ref().is_some_and(|cache| cache.current.contains(&judged)) {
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
                cache.current.push(judged);
            }
        }
        Ok(true)
    }
}

/// What the puts of a batch have read of buckets and identities. No put changes those rows, so each is decoded once.
#[derive(Default)]
struct BatchCache<'a> {
    current: Vec<&'a AccessVersion>,
    buckets: Vec<(String, Rc<BucketRow>)>,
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
