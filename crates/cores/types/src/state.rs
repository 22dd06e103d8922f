//! Rows of the replicated state, as the state machine reads and writes them and as `store` keeps them.

use core::ops::ControlFlow;

use bytes::Bytes;

/// Where a row lives.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Table {
    /// The catalog: every row counts in the state digest.
    Catalog,
    /// Inline bodies: covered by the content digests in catalog rows.
    Bodies,
    /// The retry window: expired rows are removed locally, so it stands outside the state digest.
    Retry,
    /// The tail of the ledger and what the sealer needs. Not touched by the state machine.
    Ledger,
    /// Not a stored table. For a key of [`Table::Bodies`] whose body a member can share without reading it, this has an opaque
    /// *link*. A command shares the body by writing the link under another key, together with an empty row of bodies. Members
    /// differ in which bodies have links, so no outcome may depend on that.
    Links,
    /// Not a stored table, and never written: the body of each link.
    Linked,
}

impl Table {
    /// All stored tables.
    pub const ALL: [Self; 4] = [Self::Catalog, Self::Bodies, Self::Retry, Self::Ledger];

    /// Its name on disk.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Catalog => "catalog",
            Self::Bodies => "bodies",
            Self::Retry => "retry",
            Self::Ledger => "ledger",
            Self::Links => "links",
            Self::Linked => "linked",
        }
    }
}

/// A row set (`Some`) or removed (`None`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    /// The table.
    pub table: Table,
    /// The row's key.
    pub key: Bytes,
    /// Its new value, or none.
    pub value: Option<Bytes>,
}

/// The state could not be read. Nothing can be concluded; the replica stops.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the state could not be read: {0}")]
pub struct ReadError(pub String);

/// What [`StateRead::scan`] calls for each row: key and value.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// The length and the BLAKE3 hash of an inline body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BodyDigest {
    /// Length in bytes.
    pub len: u32,
    /// The hash of the bytes.
    pub hash: [u8; 32],
}

impl BodyDigest {
    /// Hashes a body. Inline bodies are far shorter than 4 GiB.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self { len: u32::try_from(bytes.len()).unwrap_or(u32::MAX), hash: *blake3::hash(bytes).as_bytes() }
    }
}

/// What [`StateRead::scan_digests`] calls for each inline body: its key and its digest.
pub type VisitDigest<'a> = dyn FnMut(&[u8], BodyDigest) -> ControlFlow<()> + 'a;

/// A consistent view of the state.
pub trait StateRead {
    /// The row's value, if there is one.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadError>;

    /// Visits the rows with `start <= key < end` in rising key order, until `visit` breaks. An empty `end`
    /// means no upper bound.
    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), ReadError>;

    /// Like a scan of [`Table::Bodies`], but visits digests. A stored state reads no pack file for this, so it returns
    /// the digest with which a body was stored, even if the bytes are damaged.
    fn scan_digests(&self, start: &[u8], end: &[u8], visit: &mut VisitDigest<'_>) -> Result<(), ReadError> {
        self.scan(Table::Bodies, start, end, &mut |key, value| visit(key, BodyDigest::of(value)))
    }
}

/// Reads a row through changes that `state` does not have yet, and follows their links. `changed` returns `None` for a row
/// without a change.
pub fn get_through<S: StateRead + ?Sized>(
    changed: impl Fn(Table) -> Option<Option<Bytes>>,
    state: &S,
    table: Table,
    key: &[u8],
) -> Result<Option<Bytes>, ReadError> {
    match (table, changed(if table == Table::Links { Table::Bodies } else { table })) {
        (_, None) => state.get(table, key),
        (Table::Bodies | Table::Links, Some(Some(empty))) if empty.is_empty() => {
            match changed(Table::Links).flatten() {
                Some(link) if table == Table::Bodies => state.get(Table::Linked, &link),
                Some(link) => Ok(Some(link)),
                // Both rows have reached `state` since the first was read.
                None => state.get(table, key),
            }
        }
        (Table::Links, Some(_)) => Ok(None),
        (_, Some(value)) => Ok(value),
    }
}
