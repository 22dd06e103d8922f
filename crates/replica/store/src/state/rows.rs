//! What the pack files need of the database that holds their index and all other rows.

use bytes::Bytes;
use types::state::{ReadError, Table, Visit};

use super::StateError;

/// A keyspace of the database.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Space {
    /// A table of the state. That of [`Table::Bodies`] has only the bodies that are not packed.
    Table(Table),
    /// The index of the pack files.
    PackIndex,
}

impl Space {
    pub(super) const BODIES: Self = Self::Table(Table::Bodies);
}

/// A row that is set (`Some`) or removed (`None`).
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) space: Space,
    pub(super) key: Bytes,
    pub(super) value: Option<Bytes>,
}

/// Keys and values in rising order of the keys. It must not be continued after an error.
pub(super) type Range<'a> = Box<dyn Iterator<Item = Result<(Bytes, Bytes), ReadError>> + 'a>;

/// Read access to rows.
pub(super) trait Rows {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, ReadError>;

    /// The rows with `start <= key < end`. An empty `end` means no upper bound.
    fn range(&self, space: Space, start: &[u8], end: &[u8]) -> Range<'_>;

    /// Records that something read from the state was wrong.
    fn suspect(&self);

    /// Visits the rows of [`Rows::range`] until `visit` breaks.
    fn scan(&self, space: Space, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError> {
        for row in self.range(space, start, end) {
            let (key, value) = row?;
            if visit(&key, &value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// A database with atomic batches. Its own [`Rows`] are the newest.
pub(super) trait RowStore: Rows {
    type View: Rows;

    /// The rows after the last complete batch.
    fn view(&self) -> Self::View;

    /// Makes all changes or none. They may become durable at any time. Without `applied`, the old value stays.
    fn commit(&self, changes: Vec<Change>, applied: Option<Vec<u8>>) -> Result<(), StateError>;

    /// Makes all batches durable.
    fn sync(&self) -> Result<(), StateError>;
}
