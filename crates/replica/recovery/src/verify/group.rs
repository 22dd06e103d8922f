//! Determines the group and replica that a data directory belongs to, and its journals, one per served epoch.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use catalog::query;
use dace::Membership;
use node::config::GroupConfig;
use node::keys::Keys;
use node::stopped::{DataFolder, EpochFolders, FIRST, Places};
use store::disk::Disk;
use store::state::{FjallOptions, FjallState};
use types::command::Member;
use types::sign::Signer as _;
use types::{ClusterId, Epoch, GroupId};

use super::shadow::ShadowDisk;
use super::{CACHE_LEN, Found, VerifyError, open_shadow};

/// The group that a state is of, and the replica that has the node's key in it. A state that cannot be read, or is empty, is
/// taken for that of the group's first node; what is wrong with it is found later.
pub(super) fn of(
    state: &Path,
    keys: &Keys,
    (cluster, group): (ClusterId, GroupId),
    found: &mut Found,
) -> Option<GroupConfig> {
    let key = keys.node.public_key();
    let options = FjallOptions { cache_len: CACHE_LEN, ..FjallOptions::default() };
    let lone = || Some(founder_alone(cluster, group, key));
    let Ok(state) = FjallState::open(state, options) else { return lone() };
    let (Ok(Some(founding)), Ok(nodes)) = (query::genesis(&state), query::nodes(&state)) else { return lone() };
    let members = founding.genesis.members;
    let joined = nodes.into_iter().map(|row| row.node.member);
    let own = members.iter().cloned().chain(joined).find(|member: &Member| member.key == key);
    match own {
        Some(own) if GroupId::of(own.replica) != group => {
            found.finding(
                "format",
                format!("it names group {group}, and the state is of group {}", GroupId::of(own.replica)),
            );
            None
        }
        Some(own) => {
            let faults = node::stopped::faults_of(members.len());
            Some(GroupConfig { cluster, replica: own.replica, members, faults })
        }
        // Of a lone node the start says what is wrong.
        None if members.len() == 1 => lone(),
        None => {
            let what = "the key in the keys directory belongs to no node of this cluster; name the keys directory of \
                        this data's node with --keys";
            found.finding("state", what);
            None
        }
    }
}

/// A group as its first node has founded it.
pub(super) fn founder_alone(cluster: ClusterId, group: GroupId, key: [u8; 32]) -> GroupConfig {
    let replica = group.first_replica();
    let members = vec![Member { replica, name: Member::name_of(cluster, replica), key }];
    GroupConfig { cluster, replica, members, faults: 0 }
}

/// The journals, the ledger and the copy of the state of a folder, with writes going to memory.
pub(super) struct Shadows {
    first: Option<Arc<ShadowDisk>>,
    pub(super) later: Vec<(Membership, Arc<ShadowDisk>)>,
    over: Epoch,
    pub(super) ledger: Arc<ShadowDisk>,
    state: PathBuf,
}

/// Opens them; `None`, with a finding, where the folder does not say which there are.
pub(super) fn places(folder: &DataFolder, state: &Path, found: &mut Found) -> Result<Option<Shadows>, VerifyError> {
    let folders = EpochFolders::new(folder.root());
    let named = folders.list().and_then(|later| Ok((later, folders.over()?, folders.has_first()?)));
    let (later, over, has_first) = match named {
        Ok(named) => named,
        Err(error) => {
            found.finding("epochs", error);
            return Ok(None);
        }
    };
    // That of a lone node is there, whatever is in it.
    let first = has_first || (later.is_empty() && over < FIRST);
    let open = |membership: Membership| Ok((membership.clone(), open_shadow(folders.journal(membership.epoch))?));
    Ok(Some(Shadows {
        first: if first { Some(open_shadow(folder.journal())?) } else { None },
        later: later.into_iter().map(open).collect::<Result<_, VerifyError>>()?,
        over,
        ledger: open_shadow(folder.ledger())?,
        state: state.to_owned(),
    }))
}

impl Shadows {
    /// What they are called, and the journals on disk.
    pub(super) fn journals(&self) -> impl Iterator<Item = (String, &ShadowDisk)> {
        let first = self.first.iter().map(|disk| ("journal".to_owned(), disk.as_ref()));
        let later = self.later.iter();
        first.chain(later.map(|(of, disk)| (format!("epochs/{}/journal", of.epoch.0), disk.as_ref())))
    }

    /// As recovery takes them. An epoch that begins now is made nowhere.
    pub(super) fn open(&mut self) -> Places {
        let shadow = |disk: Arc<ShadowDisk>| disk as Arc<dyn Disk>;
        Places {
            segment_len: types::limits::SEGMENT_LEN,
            journal: self.first.take().map(shadow),
            later: core::mem::take(&mut self.later).into_iter().map(|(of, disk)| (of, shadow(disk))).collect(),
            over: self.over,
            folders: None,
            ledger: self.ledger.clone(),
            state: self.state.clone(),
        }
    }
}
