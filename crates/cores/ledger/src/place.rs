//! A place of the log: what stands at an order key, or that nothing does and nothing ever will. `docs/internals/formats/evidence.md`.

use types::OrderKey;

use crate::entry::Entry;
use crate::policy::{Accepted, Policy};
use crate::proof::{ProofTextError, TlogProof};
use crate::receipt::{Proof, Receipt, Signers, Verified, VerifyError};
use crate::sections::{Form, LOG_PROOF, ORDER_KEY, Section, SectionError, TEXT_LEN_MAX};

const FORM: Form = Form { header: "entangle/place-file/v1", len_max: TEXT_LEN_MAX, sections_max: 3 };

/// An order key, and proofs of the entry that stands there, or of the two between which nothing does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlaceFile {
    /// The order key.
    pub order: OrderKey,
    /// One or two.
    pub proofs: Vec<TlogProof>,
}

/// What stands at an order key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Place {
    /// This entry.
    Taken(Box<Verified>),
    /// Nothing, and nothing ever will.
    Free(OrderKey, Accepted),
}

/// Why bytes are not a place file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PlaceError {
    /// Not the shape of one.
    #[error(transparent)]
    Section(#[from] SectionError),
    /// Other sections than an order key and one or two proofs.
    #[error("it does not hold an order key and one or two proofs")]
    Sections,
    /// A malformed proof.
    #[error("malformed proof: {0}")]
    Proof(#[from] ProofTextError),
}

/// Why a place file does not show what stands there.
#[derive(Debug, thiserror::Error)]
pub enum Unproved {
    /// A proof does not hold.
    #[error(transparent)]
    Proof(#[from] VerifyError),
    /// The proofs are not of two entries side by side with the order key between them.
    #[error("the proved entries are not adjacent around the order key")]
    Neighbours,
}

impl PlaceFile {
    /// Whether the first line says that this is one.
    #[must_use]
    pub fn is_one(bytes: &[u8]) -> bool {
        FORM.is_of(bytes)
    }

    /// Reads a place file. Never panics, whatever the bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, PlaceError> {
        let sections = FORM.read(bytes)?;
        let (order, proofs) = sections.split_first().ok_or(PlaceError::Sections)?;
        let has_labels = order.label == ORDER_KEY && proofs.iter().all(|section| section.label == LOG_PROOF);
        let order = order.body.strip_suffix('\n').and_then(OrderKey::from_hex).filter(|_| has_labels);
        let proofs: Vec<_> =
            proofs.iter().map(|section| TlogProof::from_bytes(section.body.as_bytes())).collect::<Result<_, _>>()?;
        match order {
            Some(order) if !proofs.is_empty() => Ok(Self { order, proofs }),
            _ => Err(PlaceError::Sections),
        }
    }

    /// The text form.
    #[must_use]
    pub fn to_text(&self) -> String {
        let order = Section::new(ORDER_KEY, format!("{}\n", self.order.to_hex()));
        let proofs = self.proofs.iter().map(|proof| Section::new(LOG_PROOF, proof.to_string()));
        FORM.write(
            "Verify with: entangle receipt verify FILE --trust-file TRUST_FILE",
            [order].into_iter().chain(proofs),
        )
    }

    /// Checks the proofs, and tells what they show.
    pub fn verify(&self, policy: &Policy) -> Result<Place, Unproved> {
        if let [proof] = self.proofs.as_slice()
            && entry_of(proof).is_some_and(|entry| entry.order == self.order)
        {
            let verified = Receipt::new(Proof::Included(proof.clone())).verify(policy)?;
            return Ok(Place::Taken(Box::new(verified)));
        }
        let (above, below) = self.proofs.split_last().ok_or(Unproved::Neighbours)?;
        let (entry, accepted) = included(above, policy)?;
        let adjoins = match below {
            [] => above.index == 0,
            [below] => {
                let is_below = included(below, policy)?.0.order < self.order;
                is_below && below.index.checked_add(1) == Some(above.index) && below.checkpoint == above.checkpoint
            }
            _ => false,
        };
        if adjoins && self.order < entry.order {
            Ok(Place::Free(self.order, accepted))
        } else {
            Err(Unproved::Neighbours)
        }
    }
}

impl Place {
    /// One sentence: what stands there, and by whom it is vouched for.
    #[must_use]
    pub fn sentence(&self) -> String {
        match self {
            Self::Taken(verified) => verified.sentence(),
            Self::Free(order, accepted) => {
                let head = &accepted.checkpoint;
                format!(
                    "No entry exists at order key {}, and none ever will: this is shown by its neighbours in the log \
                     {}, of which {} signed the checkpoint of {} entries.",
                    order.to_hex(),
                    head.origin,
                    Signers(&accepted.cosigned),
                    head.size
                )
            }
        }
    }
}

/// The entry that a proof carries, which is in the log under a head that the policy accepts.
fn included(proof: &TlogProof, policy: &Policy) -> Result<(Entry, Accepted), VerifyError> {
    let entry = entry_of(proof).ok_or(VerifyError::NoEntry)?;
    Ok((entry, proof.verify(&entry.to_bytes(), policy)?))
}

/// The entry that a proof carries, unchecked.
pub(crate) fn entry_of(proof: &TlogProof) -> Option<Entry> {
    Entry::from_bytes(proof.extra.as_deref()?.try_into().ok()?).ok()
}
