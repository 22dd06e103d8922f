//! The history of an object: receipts of its changes, each of which names the one before it. `docs/internals/formats/evidence.md` is its document, and
//! tells what it does not show.

use types::OrderKey;
use types::fact::{FactKind, FactOutcome};

use crate::entry::Entry;
use crate::policy::Policy;
use crate::receipt::{Level, Receipt, ReceiptError, Utc, Verified, VerifyError};
use crate::sections::{Form, RECEIPT, Section, SectionError};

/// Changes of one history.
pub const CHANGES_MAX: usize = 1000;
/// Bytes of a history.
pub const HISTORY_LEN_MAX: usize = 64 * 1024 * 1024;

const FORM: Form = Form { header: "entangle/history-file/v1", len_max: HISTORY_LEN_MAX, sections_max: CHANGES_MAX };

/// Receipts of an object's changes, the newest first.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HistoryFile {
    /// At least one, at most [`CHANGES_MAX`]; each of inclusion, with its side record.
    pub receipts: Vec<Receipt>,
}

/// What a history shows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct History {
    /// Bucket and key, unless all of it was erased.
    pub name: Option<(String, String)>,
    /// The newest first.
    pub changes: Vec<Verified>,
    /// The change before the last one; `None`: that one found no object.
    pub before: Option<OrderKey>,
}

/// Why a history does not hold.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// Not the shape of one.
    #[error(transparent)]
    Section(#[from] SectionError),
    /// A section that holds no receipt.
    #[error("section {0} holds no receipt")]
    Label(usize),
    /// A malformed receipt.
    #[error("receipt {0}: {1}")]
    Receipt(usize, ReceiptError),
    /// A receipt that does not hold.
    #[error("receipt {0}: {1}")]
    Verify(usize, VerifyError),
    /// One that is not of the log, or does not disclose which change it follows.
    #[error("receipt {0} does not prove what it follows")]
    Undisclosed(usize),
    /// It is of another object than the first.
    #[error("receipt {0} is for another object")]
    Name(usize),
    /// It is not the change that the one before it in the file follows.
    #[error("receipt {0} is not for the preceding change")]
    Gap(usize),
}

impl HistoryFile {
    /// Whether the first line says that this is one.
    #[must_use]
    pub fn is_one(bytes: &[u8]) -> bool {
        FORM.is_of(bytes)
    }

    /// Reads a history. Never panics, whatever the bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, HistoryError> {
        let sections = FORM.read(bytes)?;
        let read = |(section, number): (&Section, usize)| {
            if section.label != RECEIPT {
                return Err(HistoryError::Label(number));
            }
            Receipt::from_bytes(&section.bytes(number)?).map_err(|error| HistoryError::Receipt(number, error))
        };
        Ok(Self { receipts: sections.iter().zip(1..).map(read).collect::<Result<_, _>>()? })
    }

    /// The text form.
    pub fn to_text(&self) -> Result<String, ReceiptError> {
        FORM.write_receipts(&self.receipts)
    }

    /// Checks every receipt, and that each is of the change that the one before it in the file follows.
    pub fn verify(&self, policy: &Policy) -> Result<History, HistoryError> {
        self.verify_each(|_| policy)
    }

    /// The same with a policy for each receipt, by its index. An object that has moved has receipts of several groups.
    pub fn verify_each<'a>(&self, policy_of: impl Fn(usize) -> &'a Policy) -> Result<History, HistoryError> {
        let mut history = History { name: None, changes: Vec::new(), before: None };
        for (receipt, number) in self.receipts.iter().zip(1..) {
            let verified =
                receipt.verify(policy_of(number - 1)).map_err(|error| HistoryError::Verify(number, error))?;
            let is_of_log = matches!(verified.level, Level::Included { .. });
            let follows = verified.predecessor.filter(|_| is_of_log).ok_or(HistoryError::Undisclosed(number))?;
            if number > 1 && history.before != Some(verified.entry.order) {
                return Err(HistoryError::Gap(number));
            }
            match (&history.name, &verified.name) {
                (Some(name), Some(other)) if name != other => return Err(HistoryError::Name(number)),
                (None, Some(name)) => history.name = Some(name.clone()),
                _ => {}
            }
            history.before = follows;
            history.changes.push(verified);
        }
        Ok(history)
    }
}

impl History {
    /// What it shows, a line for each change and one for what lies before.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let mut lines: Vec<String> = self.changes.iter().map(Verified::sentence).collect();
        lines.push(match (self.before, self.changes.last()) {
            (Some(before), _) => format!("The history continues with the change at order key {}.", before.to_hex()),
            (None, Some(first)) if looks_for_one_before(&first.entry) => {
                format!(
                    "Before {} there was no object under this key, or none any more.",
                    Utc(first.entry.order.timestamp)
                )
            }
            (None, Some(_)) => "The earlier history is not shown: this kind of change does not record it.".to_owned(),
            (None, None) => String::new(),
        });
        lines
    }
}

/// Whether the entry of such a change names the one before it, where there was one.
fn looks_for_one_before(entry: &Entry) -> bool {
    use FactKind::{Complete, Copy, Delete, Put};
    match entry.outcome {
        FactOutcome::Applied => matches!(entry.kind, Put | Copy | Complete | Delete),
        // The condition of a copy may be one on its source.
        FactOutcome::PreconditionFailed => matches!(entry.kind, Put | Complete | Delete),
        FactOutcome::Refused | FactOutcome::Replayed => false,
    }
}
