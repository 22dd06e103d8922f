//! Which keys of a key service the stored versions need. Like usage, these totals span slots, so each node and each check of a
//! backup adds them up for itself.
//!
//! A total keeps two envelopes and not all, because a client that gives each object its own context gets a data key for each.
//! A service retires a key's versions from the oldest on, and a key that was created anew opens only the newest.

use core::ops::ControlFlow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use minicbor::{Decode, Encode};
use types::kms::{Envelope, KmsKey, is_same_key};
use types::state::{ReadError, StateRead};
use types::{OrderKey, Timestamp};

use crate::query;
use crate::rows::key;

/// A key of the service under one registered name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub struct ServiceKey {
    /// The key ID that S3 clients have sent.
    #[n(0)]
    pub name: String,
    /// Its name in the key service.
    #[n(1)]
    pub service_key: String,
    /// Its version, if the service's ciphertexts show one.
    #[n(2)]
    pub version: Option<u64>,
}

impl ServiceKey {
    /// The key that has wrapped a data key.
    #[must_use]
    pub fn of(envelope: &Envelope) -> Self {
        let (name, service_key) = (envelope.scope.name.clone(), envelope.scope.service_key().to_owned());
        Self { name, service_key, version: version_of(&envelope.wrapped) }
    }

    /// Whether new objects may still get this key under a registration.
    #[must_use]
    pub fn is_registered_as(&self, key: &KmsKey) -> bool {
        self.name == key.name
            && is_same_key(&self.service_key, &key.service_key)
            && self.version >= version_of(&key.probe)
    }
}

impl core::fmt::Display for ServiceKey {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let service_key = (self.service_key != self.name).then(|| self.service_key.clone());
        let details: Vec<_> = service_key.into_iter().chain(self.version.map(|at| format!("version {at}"))).collect();
        if details.is_empty() { f.write_str(&self.name) } else { write!(f, "{} ({})", self.name, details.join(", ")) }
    }
}

/// What needs one key: object versions, also those that only history holds, and multipart uploads.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Need {
    /// Their number. It wraps, because a removal can be recorded before the count that includes the version.
    #[n(0)]
    pub versions: u64,
    /// The envelope of the oldest one.
    #[n(1)]
    pub oldest: Sample,
    /// That of the newest one.
    #[n(2)]
    pub newest: Sample,
}

/// An envelope that stands for the others of its key.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Sample {
    /// When a version with it was written.
    #[n(0)]
    pub written: Timestamp,
    /// The envelope.
    #[n(1)]
    pub envelope: Envelope,
    /// Whether a version with it was removed since, which may have been the last.
    #[n(2)]
    pub may_be_gone: bool,
}

impl Need {
    /// The samples, without a repetition.
    pub fn samples(&self) -> impl Iterator<Item = &Sample> {
        let differs = self.newest.envelope.wrapped != self.oldest.envelope.wrapped;
        core::iter::once(&self.oldest).chain(differs.then_some(&self.newest))
    }

    /// Their envelopes.
    #[must_use]
    pub fn envelopes(&self) -> Vec<Envelope> {
        self.samples().map(|sample| sample.envelope.clone()).collect()
    }

    /// Adds a total that was made later, or of other rows.
    pub fn merge(&mut self, other: &Self) {
        self.versions = self.versions.wrapping_add(other.versions);
        let (is_older, is_newer) =
            (other.oldest.written < self.oldest.written, other.newest.written > self.newest.written);
        for (own, other, replaces) in
            [(&mut self.oldest, &other.oldest, is_older), (&mut self.newest, &other.newest, is_newer)]
        {
            if own.envelope.wrapped == other.envelope.wrapped {
                own.may_be_gone = other.may_be_gone;
                own.written = if replaces { other.written } else { own.written };
            } else if replaces {
                own.clone_from(other);
            }
        }
    }
}

/// A bucket and a key.
pub type Place = (String, ServiceKey);

/// The totals of some rows.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Needs(pub BTreeMap<Place, Need>);

impl Needs {
    /// Adds to one total.
    pub fn add(&mut self, place: Place, need: &Need) {
        match self.0.entry(place) {
            Entry::Vacant(entry) => _ = entry.insert(need.clone()),
            Entry::Occupied(mut entry) => {
                entry.get_mut().merge(need);
                if entry.get().versions == 0 {
                    entry.remove();
                }
            }
        }
    }

    /// Adds all totals of other rows.
    pub fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(place, need)| self.add(place.clone(), need));
    }

    /// The totals of one bucket.
    pub fn of_bucket<'a>(&'a self, bucket: &'a str) -> impl Iterator<Item = (&'a ServiceKey, &'a Need)> {
        let first = (bucket.to_owned(), ServiceKey { name: String::new(), service_key: String::new(), version: None });
        self.0.range(first..).take_while(move |(place, _)| place.0 == bucket).map(|(place, need)| (&place.1, need))
    }
}

/// What a catalog row adds to the totals; `None` unless it needs a key.
#[must_use]
pub fn of_row(place: &[u8], value: &[u8]) -> Option<(Place, Need)> {
    let ((tag, rest), value) = (place.split_first_chunk()?, value.get(1..)?);
    let of_version = |row: Version| Some((row.order, row.attributes?.kms?));
    let (order, envelope) = if *tag == key::all_objects() || *tag == key::all_versions() {
        of_version(minicbor::decode(value).ok()?)?
    } else if tag == key::history::ALL_HOLDS {
        of_version(minicbor::decode::<Hold>(value).ok()?.retired?)?
    } else if *tag == key::all_uploads() {
        let envelope = minicbor::decode::<Upload>(value).ok()?.attributes?.kms?;
        (key::read_upload(place).ok()?.2, envelope)
    } else {
        return None;
    };
    let bucket = core::str::from_utf8(rest.split(|byte| *byte == 0).next()?).ok()?;
    let place = (bucket.to_owned(), ServiceKey::of(&envelope));
    let sample = Sample { written: order.timestamp, envelope: *envelope, may_be_gone: false };
    Some((place, Need { versions: 1, oldest: sample.clone(), newest: sample }))
}

/// What the removal of a catalog row adds to the totals.
#[must_use]
pub fn of_removed_row(place: &[u8], value: &[u8]) -> Option<(Place, Need)> {
    let (place, mut need) = of_row(place, value)?;
    (need.versions, need.oldest.may_be_gone, need.newest.may_be_gone) = (1_u64.wrapping_neg(), true, true);
    Some((place, need))
}

/// Visits the result of [`of_row`] for every row that could need a key, until `visit` breaks.
pub fn each(
    state: &dyn StateRead,
    visit: &mut dyn FnMut(Option<(Place, Need)>) -> ControlFlow<()>,
) -> Result<(), ReadError> {
    let mut flow = ControlFlow::Continue(());
    for prefix in [&key::all_objects()[..], &key::all_versions(), key::history::ALL_HOLDS, &key::all_uploads()] {
        if flow.is_continue() {
            query::visit_prefix(state, prefix, |place, value| {
                flow = visit(of_row(place, value));
                Ok(flow)
            })?;
        }
    }
    Ok(())
}

/// The totals of all rows of a state.
pub fn count(state: &dyn StateRead) -> Result<Needs, ReadError> {
    let mut needs = Needs::default();
    each(state, &mut |found| {
        if let Some((place, need)) = found {
            needs.add(place, &need);
        }
        ControlFlow::Continue(())
    })?;
    Ok(needs)
}

/// The transit engine begins a ciphertext with `vault:v`, the key's version and a colon.
fn version_of(wrapped: &[u8]) -> Option<u64> {
    let digits = wrapped.strip_prefix(b"vault:v")?.split(|byte| *byte == b':').next()?;
    core::str::from_utf8(digits).ok()?.parse().ok()
}

/// These four have the fields of their rows that count. Skipping the others allocates nothing.
#[derive(Decode)]
struct Version {
    #[n(0)]
    order: OrderKey,
    #[n(11)]
    attributes: Option<Attributes>,
}

#[derive(Decode)]
struct Hold {
    #[n(1)]
    retired: Option<Version>,
}

#[derive(Decode)]
struct Upload {
    #[n(3)]
    attributes: Option<Attributes>,
}

#[derive(Decode)]
struct Attributes {
    #[n(7)]
    kms: Option<Box<Envelope>>,
}
