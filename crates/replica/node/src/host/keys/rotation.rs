//! The keys that rotations have added (`docs/internals/formats/identities.md`).
//!
//! Each rotation has one secret, from which a cluster key and a CA key are derived. The file `rotated.keys` lists the secrets with
//! their stages, and is the only record of them: the in-memory cluster key and the mesh's files are made to match it.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use parking_lot::Mutex;
use types::identity::{Rotation, RotationStage};
use zeroize::Zeroizing;

use super::{ClusterKey, io, random, unusable};
use crate::error::StartError;

/// Rotations in the life of a cluster. A joining node receives all secrets in one message.
pub(crate) const ROTATIONS_MAX: usize = 400;
const FILE: &str = "rotated.keys";
const HEADER: &str = "entangle-rotated-keys-v1";
const STAGES: [(RotationStage, &str); 3] =
    [(RotationStage::Prepared, "prepared"), (RotationStage::Active, "active"), (RotationStage::Done, "done")];

/// 32 secret bytes.
pub(crate) type Seed = Zeroizing<[u8; 32]>;

/// The secrets of all rotations, oldest first.
#[derive(Clone, Default)]
pub struct RotatedKeys(Vec<(Seed, RotationStage)>);

/// Which CA keys the mesh is to use and accept.
pub struct AuthorityKeys {
    /// The key that signs; `None` while that is the key with which the cluster was created.
    pub current: Option<Zeroizing<[u8; 32]>>,
    /// A key that other members may use already.
    pub next: Option<Zeroizing<[u8; 32]>>,
    /// Whether other members may still use the key before `current`.
    pub accepts_previous: bool,
}

/// Applies CA keys to a mesh endpoint. It may block, and may be called again with the same keys.
pub type AuthorityHook =
    Box<dyn Fn(&AuthorityKeys) -> Result<(), Box<dyn std::error::Error + Send + Sync>> + Send + Sync>;

/// The public name of a secret.
pub(crate) fn commitment(secret: &[u8; 32]) -> [u8; 32] {
    blake3::derive_key("entangle/rotation/v1 commitment", secret)
}

impl RotatedKeys {
    /// Reads those of a keys directory. Without the file there has been no rotation.
    pub fn read(folder: &Path) -> Result<Self, StartError> {
        let path = folder.join(FILE);
        let found = match fs::metadata(&path) {
            Err(missing) if missing.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            found => found.map_err(|source| io(&path, source))?,
        };
        if !files::is_private(&found) {
            let reason = format!("is readable by other users; run: chmod 600 '{}'", path.display());
            return Err(unusable(&path, &reason));
        }
        let text = files::read_text(&path).map_err(|source| io(&path, source))?;
        Self::parse(&text).ok_or_else(|| unusable(&path, "is damaged; restore it from the keys directory of a member"))
    }

    /// Writes them into a keys directory, durably. Nothing is written if there has been no rotation.
    pub fn write(&self, folder: &Path) -> Result<(), StartError> {
        let path = folder.join(FILE);
        if self.is_empty() {
            Ok(())
        } else {
            files::write_private(&path, &self.to_text()).map_err(|source| io(&path, source))
        }
    }

    /// The inverse of [`RotatedKeys::to_text`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let entry = |line: &str| {
            let (digits, stage) = line.split_once(' ')?;
            let stage = STAGES.iter().find(|(_, name)| *name == stage)?.0;
            Some((Zeroizing::new(*blake3::Hash::from_hex(digits).ok()?.as_bytes()), stage))
        };
        let mut lines = text.trim_start_matches('\u{feff}').trim_end().lines();
        lines.next().filter(|header| *header == HEADER)?;
        lines.map(entry).collect::<Option<_>>().map(Self)
    }

    /// The content of the file.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::with_capacity(HEADER.len() + 1 + 74 * self.0.len()));
        text.extend([HEADER, "\n"]);
        for (secret, stage) in &self.0 {
            text.extend([blake3::Hash::from_bytes(**secret).to_hex().as_str(), " ", STAGES[*stage as usize].1, "\n"]);
        }
        text
    }

    /// Whether there has been no rotation.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Without a secret that is only prepared. A joining node must not get that one: its token may be of the old CA key.
    #[must_use]
    pub fn in_use(mut self) -> Self {
        self.0.retain(|(_, stage)| *stage != RotationStage::Prepared);
        self
    }

    /// With a new secret, for a restored copy. The copy opens all that its source has sealed, but neither accepts the other's
    /// certificates, tokens or sessions. A prepared secret stays, because the copy's state and other groups' backups may name it.
    #[must_use]
    pub fn forked(mut self) -> Self {
        self.0.iter_mut().for_each(|known| known.1 = RotationStage::Done);
        self.0.push((Zeroizing::new(random()), RotationStage::Done));
        self
    }

    /// Whether these include every secret that `other` has used.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let mut used = other.0.iter().filter(|(_, stage)| *stage != RotationStage::Prepared);
        used.all(|(secret, _)| self.0.iter().any(|(known, _)| known == secret))
    }

    /// The CA keys that follow from them.
    #[must_use]
    pub fn authority(&self) -> AuthorityKeys {
        let key = |secret: &Seed| Zeroizing::new(blake3::derive_key("entangle/rotation/v1 CA key", &**secret));
        let current = self.0.iter().rfind(|(_, stage)| *stage != RotationStage::Prepared);
        let next = self.0.last().filter(|(_, stage)| *stage == RotationStage::Prepared);
        AuthorityKeys {
            current: current.map(|(secret, _)| key(secret)),
            next: next.map(|(secret, _)| key(secret)),
            accepts_previous: current.is_some_and(|(_, stage)| *stage == RotationStage::Active),
        }
    }

    /// The cluster keys that follow from them.
    pub fn cluster_keys(&self) -> impl Iterator<Item = (Seed, RotationStage)> {
        let key = |secret: &Seed| Zeroizing::new(blake3::derive_key("entangle/rotation/v1 cluster key", &**secret));
        self.0.iter().map(move |(secret, stage)| (key(secret), *stage))
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The secret that has this commitment.
    pub(crate) fn secret(&self, wanted: &[u8; 32]) -> Option<Seed> {
        self.0.iter().map(|(secret, _)| secret).find(|secret| commitment(secret) == *wanted).cloned()
    }

    /// Raises the stage of a secret. A new secret replaces one that was only prepared, and shows that all others are done.
    fn advance(&mut self, secret: Seed, stage: RotationStage) {
        if let Some(known) = self.0.iter_mut().find(|known| known.0 == secret) {
            known.1 = known.1.max(stage);
            return;
        }
        self.0.retain(|(_, stage)| *stage != RotationStage::Prepared);
        self.0.iter_mut().for_each(|known| known.1 = RotationStage::Done);
        self.0.push((secret, stage));
    }
}

/// Why a stage of a rotation could not be applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    #[error(transparent)]
    File(#[from] StartError),
    #[error("the mesh does not accept the new CA key: {0}")]
    Mesh(Box<dyn std::error::Error + Send + Sync>),
}

/// A running node's progress with the newest rotation.
#[derive(Default)]
pub(crate) struct RotationState {
    /// The secret of a rotation that this node has proposed. It is stored only once the cluster has accepted the proposal.
    pub(crate) proposed: Mutex<Option<Seed>>,
    /// Locked while a stage is applied.
    hook: Mutex<Option<AuthorityHook>>,
    applied: Mutex<Option<Rotation>>,
}

impl RotationState {
    pub(crate) fn set_hook(&self, hook: AuthorityHook) {
        let mut current = self.hook.lock();
        *current = Some(hook);
        *self.applied.lock() = None;
    }

    /// The stage that is durable and in effect at this node.
    pub(crate) fn applied(&self) -> Option<Rotation> {
        *self.applied.lock()
    }

    /// Makes a stage durable, and then puts it into effect. Blocks.
    pub(crate) fn apply(
        &self,
        folder: &Path,
        cluster: &ClusterKey,
        secret: Seed,
        rotation: Rotation,
    ) -> Result<(), ApplyError> {
        let hook = self.hook.lock();
        let mut keys = RotatedKeys::read(folder)?;
        keys.advance(secret, rotation.stage);
        keys.write(folder)?;
        cluster.set_rotated(keys.cluster_keys());
        if let Some(hook) = &*hook {
            hook(&keys.authority()).map_err(ApplyError::Mesh)?;
        }
        *self.applied.lock() = Some(rotation);
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::Secret;
    use super::*;

    #[test]
    fn a_fork_shares_no_ca_and_no_session_with_its_source_at_any_stage() {
        for (stage, _) in STAGES {
            let mut source = RotatedKeys::default();
            source.advance(Zeroizing::new([1; 32]), stage);
            let mut copy = source.clone().forked();
            // The copy applies the rotation that its state names.
            copy.advance(Zeroizing::new([1; 32]), stage);
            let (live, own) = (source.authority(), copy.authority());
            assert!(own.current != live.current && own.current != live.next, "{stage:?}");
            assert!(own.next.is_none() && !own.accepts_previous && copy.covers(&source), "{stage:?}");
            let [live, own] = [&source, &copy].map(|keys| ClusterKey::with_rotated(&[7; 32], keys.cluster_keys()));
            assert!(own.open("k", &live.seal("k", &Secret::new("hush".to_owned()))).is_ok());
            assert!(live.verify_session(b"s", &own.sign_session(b"s").0).is_none());
        }
    }

    #[test]
    fn each_stage_changes_what_is_sealed_and_accepted() {
        let (old, cluster) = (ClusterKey::new(&[7; 32]), ClusterKey::new(&[7; 32]));
        let (mut keys, hush) = (RotatedKeys::default(), Secret::new("hush".to_owned()));
        let (sealed, (tag, _)) = (old.seal("k", &hush), old.sign_session(b"s"));
        for (stage, old_key_opens, old_session_holds) in [
            (RotationStage::Prepared, true, true),
            (RotationStage::Active, false, true),
            (RotationStage::Done, false, false),
        ] {
            keys.advance(Zeroizing::new([1; 32]), stage);
            cluster.set_rotated(RotatedKeys::parse(&keys.to_text().replace('\n', "\r\n")).unwrap().cluster_keys());
            assert_eq!(cluster.open("k", &sealed).unwrap().expose(), "hush");
            assert_eq!(old.open("k", &cluster.seal("k", &hush)).is_ok(), old_key_opens, "{stage:?}");
            assert_eq!(cluster.verify_session(b"s", &tag).is_some(), old_session_holds, "{stage:?}");
            assert_eq!(keys.clone().in_use().is_empty(), stage == RotationStage::Prepared);
        }
    }
}
