//! Which operator steps have met which features, and each other.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::Path;
use std::{fmt, fs, io};

use super::kinds::{Class, KINDS, Kind};

/// What can be in use when a command is sent: in its bucket, and in the cluster.
const FEATURES: &str = "versioning suspended large multipart tags acls locks encryption lifecycle policies snapshots \
    windows forks imported cluster groups shards disks codes vaults gateways events faults interrupted repeated \
    kms customer-keys sealed key-outage slow-disks regions arbiters grown replication target-outage";

/// The pairs that have met. A file of them has one pair on each line, so files can be concatenated.
#[derive(Default, Debug)]
pub struct Coverage {
    pairs: BTreeSet<String>,
}

impl Coverage {
    /// Reads a file; a missing one is empty.
    pub fn load(path: &Path) -> io::Result<Self> {
        match fs::read_to_string(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            text => Ok(Self { pairs: text?.lines().map(str::to_owned).collect() }),
        }
    }

    /// Appends the pairs that a file lacks.
    pub fn add_to(&self, path: &Path) -> io::Result<()> {
        let new: String = self.pairs.difference(&Self::load(path)?.pairs).flat_map(|pair| [pair, "\n"]).collect();
        fs::File::options().create(true).append(true).open(path)?.write_all(new.as_bytes())
    }

    /// The possible pairs that have not met, by step.
    #[must_use]
    pub fn missing(&self) -> BTreeMap<&'static str, Vec<&'static str>> {
        let mut missing = BTreeMap::<_, Vec<_>>::new();
        for (step, other) in possible().filter(|(step, other)| !self.pairs.contains(&pair(step, other))) {
            missing.entry(step).or_default().push(other);
        }
        missing
    }

    pub(super) fn meet(&mut self, step: &str, other: &str) {
        self.pairs.insert(pair(step, other));
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (all, missing) = (possible().count(), self.missing().values().map(Vec::len).sum::<usize>());
        write!(f, "{} of {all} possible pairs have met", all - missing)
    }
}

fn pair(one: &str, other: &str) -> String {
    format!("{} {}", one.min(other), one.max(other))
}

fn possible() -> impl Iterator<Item = (&'static str, &'static str)> {
    let operators = || KINDS.iter().filter(|kind| kind.is_operator());
    operators().enumerate().flat_map(move |(index, kind)| {
        let features = FEATURES.split(' ').filter(|feature| can_meet(kind, feature));
        features.chain(operators().take(index).map(|other| other.name)).map(|other| (kind.name, other))
    })
}

fn can_meet(kind: &Kind, feature: &str) -> bool {
    match feature {
        "faults" | "slow-disks" => kind.class != Class::CalmOperator,
        "interrupted" | "repeated" => kind.arguments.iter().any(|argument| argument.0 == "run"),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_accumulate_in_a_file() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let (path, mut first, mut second) = (directory.path().join("pairs"), Coverage::default(), Coverage::default());
        possible().filter(|pair| *pair != ("erase", "fork")).for_each(|(step, other)| first.meet(step, other));
        first.add_to(&path)?;
        assert_eq!(Coverage::load(&path)?.missing(), BTreeMap::from([("erase", vec!["fork"])]));
        second.meet("fork", "erase");
        second.add_to(&path)?;
        assert!(Coverage::load(&path)?.missing().is_empty());
        Ok(())
    }
}
