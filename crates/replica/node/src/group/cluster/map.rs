//! The map. The root builds it from its state. Other nodes keep the last one in a file, so that they find the root and route
//! requests after a restart without it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use catalog::groups;
use parking_lot::Mutex;
use types::command::PutNode;
use types::groups::{GroupInfo, Map, ROOT_NAME};
use types::state::ReadError;
use types::{Epoch, GroupId, OrderKey};

use crate::group::members::Members;
use crate::group::state::StateStore;
use crate::host::folder::{MAP, write_durably};
use crate::replica::gate::SharedGeneration;

const HEADER: &[u8] = b"entangle-map-v1\n";

#[derive(Default)]
pub(crate) struct MapCache {
    current: ArcSwap<Cached>,
    /// Held while `current` is replaced.
    changes: Mutex<Changes>,
    /// `None` in the root.
    path: Option<PathBuf>,
    /// The map in the file. Held while the file is written.
    saved: Mutex<Arc<Map>>,
}

#[derive(Default)]
struct Cached {
    map: Arc<Map>,
    /// In the root, the state that it was built from.
    source: Option<(SharedGeneration, Epoch)>,
}

#[derive(Default)]
struct Changes {
    /// When the root last responded.
    responded: Option<Instant>,
    /// When the map was last replaced.
    installed: Option<Instant>,
    /// Where `cluster.toml` says that the root is, until the root has said so itself. An operator may have corrected that file.
    root_seeds: Vec<String>,
}

impl MapCache {
    /// The file is only a hint, so one that cannot be read is ignored.
    pub(super) fn load(data: &Path) -> Self {
        let path = data.join(MAP);
        let map = Arc::new(std::fs::read(&path).ok().and_then(|bytes| from_bytes(&bytes)).unwrap_or_default());
        let current = ArcSwap::from_pointee(Cached { map: map.clone(), source: None });
        Self { current, changes: Mutex::default(), path: Some(path), saved: Mutex::new(map) }
    }

    pub(super) fn get(&self) -> Arc<Map> {
        self.current.load().map.clone()
    }

    /// The version of the cached map; `None` if the root has not sent one.
    pub(super) fn version(&self) -> Option<OrderKey> {
        Some(self.get().version).filter(|version| *version != OrderKey::default())
    }

    /// Installs what the root has returned to a poll that was sent at `began`.
    pub(super) fn install(&self, map: Option<Map>, root: Option<GroupInfo>, began: Instant) {
        let mut changes = self.changes.lock();
        changes.responded = Some(Instant::now());
        // Versions fall when the root is restored, and also when responses overtake each other.
        let is_latest = changes.installed.is_none_or(|installed| installed < began);
        match (map, root) {
            (Some(map), _) if is_latest || map.version > self.get().version => self.replace(&mut changes, map),
            (None, Some(root)) if is_latest => self.replace_root(&mut changes, root),
            _ => {}
        }
    }

    /// Installs the root's members, which the root or a peer has named.
    pub(crate) fn set_root(&self, root: GroupInfo) {
        self.replace_root(&mut self.changes.lock(), root);
    }

    pub(crate) fn set_root_seeds(&self, addresses: Vec<String>) {
        self.changes.lock().root_seeds = addresses;
    }

    pub(super) fn root_seeds(&self) -> Vec<String> {
        self.changes.lock().root_seeds.clone()
    }

    pub(super) fn last_response(&self) -> Option<Instant> {
        self.changes.lock().responded
    }

    /// Whether [`MapCache::save`] has something to write.
    pub(crate) fn is_unsaved(&self) -> bool {
        self.saved.try_lock().is_none_or(|saved| !Arc::ptr_eq(&saved, &self.get()))
    }

    /// Writes the file. Blocks.
    pub(crate) fn save(&self) -> std::io::Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        let (mut saved, map) = (self.saved.lock(), self.get());
        write_durably(path, &to_bytes(&map))?;
        *saved = map;
        Ok(())
    }

    /// In the root, the map of the local state. If that cannot be read, the last map serves as a hint.
    pub(super) fn of_state(&self, state: &StateStore, members: &Members) -> Arc<Map> {
        let (generation, membership) = (state.overlay.shared_generation(), members.current());
        let source = generation.is_settled().then_some((generation, membership.epoch));
        let cached = self.current.load();
        if source.is_some() && cached.source == source {
            return cached.map.clone();
        }
        let _changing = self.changes.lock();
        let last = self.get();
        let build = || -> Result<Arc<Map>, ReadError> {
            let nodes = members.nodes()?.into_iter().map(|row| row.node);
            let root: Vec<PutNode> = nodes.filter(|node| membership.has(node.member.replica)).collect();
            let is_same = state.read(|rows| groups::map_version(rows))? == Some(last.version)
                && last.group(GroupId::ROOT).is_some_and(|known| known.members == root);
            if is_same {
                return Ok(last.clone());
            }
            state.read_shared(|rows| groups::map(rows, &membership.members)).map(Arc::new)
        };
        let Ok(map) = build() else { return last };
        self.current.store(Arc::new(Cached { map: map.clone(), source }));
        map
    }

    fn replace(&self, changes: &mut Changes, map: Map) {
        changes.installed = Some(Instant::now());
        if map.group(GroupId::ROOT).is_some_and(|root| !addresses(root).is_empty()) {
            changes.root_seeds.clear();
        }
        self.current.store(Arc::new(Cached { map: Arc::new(map), source: None }));
    }

    fn replace_root(&self, changes: &mut Changes, root: GroupInfo) {
        let current = self.get();
        let is_root = root.id == GroupId::ROOT && root.name == ROOT_NAME;
        if !is_root || addresses(&root).is_empty() {
            return;
        }
        if current.group(GroupId::ROOT) == Some(&root) {
            return changes.root_seeds.clear();
        }
        let mut map = Map::clone(&current);
        map.groups.retain(|group| group.id != GroupId::ROOT);
        map.groups.insert(0, root);
        self.replace(changes, map);
    }
}

pub(super) fn addresses(group: &GroupInfo) -> Vec<String> {
    group.members.iter().map(|node| node.mesh.clone()).filter(|mesh| !mesh.is_empty()).collect()
}

/// The header, the BLAKE3 hash of the map, and the map.
fn to_bytes(map: &Map) -> Vec<u8> {
    let encoded = minicbor::to_vec(map).expect("writing to a vector cannot fail");
    [HEADER, blake3::hash(&encoded).as_bytes(), &encoded].concat()
}

fn from_bytes(bytes: &[u8]) -> Option<Map> {
    let (hash, encoded) = bytes.strip_prefix(HEADER)?.split_first_chunk::<32>()?;
    (blake3::hash(encoded).as_bytes() == hash).then(|| minicbor::decode(encoded).ok())?
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::Duration;

    use types::Timestamp;

    use super::*;

    fn map(version: u64) -> Map {
        Map { version: OrderKey { timestamp: Timestamp(version), ..OrderKey::default() }, ..Map::default() }
    }

    #[test]
    fn a_late_response_is_ignored_but_a_restored_root_is_followed() {
        let (cache, early) = (MapCache::default(), Instant::now());
        cache.install(Some(map(5)), None, early);
        cache.install(Some(map(4)), None, early);
        assert_eq!(*cache.get(), map(5));
        cache.install(Some(map(6)), None, early);
        assert_eq!(*cache.get(), map(6));
        cache.install(Some(map(2)), None, Instant::now() + Duration::from_secs(1));
        assert_eq!(*cache.get(), map(2));
    }

    #[test]
    fn the_file_survives_a_restart_and_a_damaged_one_is_ignored() {
        let data = tempfile::tempdir().unwrap();
        let cache = MapCache::load(data.path());
        assert!(cache.version().is_none() && !cache.is_unsaved());
        cache.install(Some(map(5)), None, Instant::now());
        assert!(cache.is_unsaved());
        cache.save().unwrap();
        assert!(!cache.is_unsaved());
        assert_eq!(*MapCache::load(data.path()).get(), map(5));
        let mut bytes = std::fs::read(data.path().join(MAP)).unwrap();
        bytes[HEADER.len()] ^= 1;
        std::fs::write(data.path().join(MAP), bytes).unwrap();
        assert_eq!(MapCache::load(data.path()).version(), None);
    }
}
