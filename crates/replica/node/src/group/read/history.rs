//! Reads single objects that depend on history: those of a snapshot or a time, and those of a bucket with a base.

use std::sync::Arc;

use catalog::history;
use catalog::query;
use types::Slot;
use types::command::VersionSelector;
use types::history::Point;
use types::state::{ReadError, StateRead};

use super::Reads;
use super::cache::{CachedObject, Needs};
use crate::error::HistoryError;
use crate::replica::gate::Generation;

impl Reads {
    /// An object as it was at a point. For a time, the caller has made sure that the local state has reached it.
    pub(crate) fn object_at(
        &self,
        bucket: &str,
        key: &str,
        point: &Point,
        needs: &Needs<'_>,
    ) -> Result<Option<Arc<CachedObject>>, HistoryError> {
        // The result depends only on the key's slot and on shared rows, so it is cached like a live object. No bucket has this name.
        let cached_as = match point {
            Point::Snapshot(name) => format!("{bucket}/{name}"),
            Point::Time(time) => format!("{bucket}@{}", time.0),
        };
        let slot = Slot::of(bucket, key);
        let cached = self.cache.find(&cached_as, key, self.state.overlay.generation(slot));
        let cached = cached.filter(|object| object.meets(needs));
        self.host.metrics.cache(cached.is_some());
        if cached.is_some() {
            return Ok(cached);
        }
        let object = self.at_one_instant([slot, slot], |state, generation| {
            let position = history::resolve(state, bucket, point)??;
            let row = history::object_at(state, bucket, key, position)?;
            Ok::<_, HistoryError>(
                row.map(|row| self.assemble(state, (bucket, key), row, generation, needs)).transpose()?,
            )
        })?;
        object.iter().for_each(|object| self.cache.keep_as(&cached_as, object));
        Ok(object)
    }

    /// A version of an object in a bucket that has a base in `source`. It is not cached, because it depends on two slots.
    pub(super) fn object_through_base(
        &self,
        (bucket, key): (&str, &str),
        version: Option<VersionSelector>,
        source: &str,
        needs: &Needs<'_>,
    ) -> Result<Option<Arc<CachedObject>>, ReadError> {
        self.at_one_instant([Slot::of(bucket, key), Slot::of(source, key)], |state, generation| {
            let Some(row) = query::bucket(state, bucket)? else { return Ok(None) };
            let found = history::live_object(state, bucket, &row, key, version)?;
            found.map(|found| self.assemble(state, (bucket, key), found, generation, needs)).transpose()
        })
    }

    /// Runs a read of several rows of these slots. A view costs a copy of the overlay, so it is taken only if a slot changed during a
    /// first attempt without one. `read` gets a generation of the first slot that is no newer than its rows.
    fn at_one_instant<T>(&self, slots: [Slot; 2], read: impl Fn(&dyn StateRead, Generation) -> T) -> T {
        let generations = || slots.map(|slot| self.state.overlay.generation(slot));
        let before = generations();
        let result = self.state.read(|rows| read(rows, before[0]));
        if before.iter().all(|generation| generation.is_settled()) && generations() == before {
            return result;
        }
        read(&self.state.view(), before[0])
    }

    fn assemble(
        &self,
        state: &dyn StateRead,
        (bucket, key): (&str, &str),
        row: catalog::rows::ObjectRow,
        generation: Generation,
        needs: &Needs<'_>,
    ) -> Result<Arc<CachedObject>, ReadError> {
        Ok(self.layout(state, &row, needs(&row))?.into_object((bucket, key), row, generation))
    }
}
