//! Assembles the parts of a group, and holds the few operations that span several of them.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use dace::Membership;
use store::log::LogFiles;
use store::state::FjallState;
use store::vault::Vault;
use types::command::Genesis;
use types::limits::SUBMIT_QUEUE_MAX;
use types::state::ReadError;
use types::{GroupId, Incarnation, ReplicaId};

use crate::blobs::{Blobs, Catalog};
use crate::config::NodeConfig;
use crate::error::{StartError, StopReason, WriteError};
use crate::group::autopilot::Autopilot;
use crate::group::cluster::Cluster;
use crate::group::duty::Duty;
use crate::group::identity::Identity;
use crate::group::inbox::{Event, Inbox};
use crate::group::ledger::Ledger;
use crate::group::ledger::demand::Demand;
use crate::group::members::Members;
use crate::group::read::Reads;
use crate::group::readiness::{PublishedReadiness, ReadinessInputs};
use crate::group::state::{StateStore, stored_membership};
use crate::group::transfer::Transfer;
use crate::group::watch::Watchers;
use crate::group::write::Writes;
use crate::host::Host;
use crate::host::folder::{DataFolder, SUSPECT};
use crate::host::keys::Keys;
use crate::net::Links;
use crate::net::spares::Spares;
use crate::replica::overlay::Overlay;
use crate::replica::seal::Head;
use driver::SignedHead;
use driver::leases::Leases;

/// What an engine has opened of a folder, for whoever shares it.
pub(crate) struct Opened {
    pub(crate) state: Arc<FjallState>,
    pub(crate) log: Arc<LogFiles>,
    pub(crate) overlay: Arc<Overlay>,
    pub(crate) leased: Arc<Leases>,
    pub(crate) replica: ReplicaId,
    pub(crate) genesis: Genesis,
    pub(crate) first: Membership,
    /// The newest epoch that is known.
    pub(crate) membership: Membership,
    pub(crate) is_alone: bool,
    pub(crate) incarnation: Incarnation,
}

/// The parts of one consensus group on this node.
///
/// Only the layers above it take a `Group`: reconfiguration, the engines, the jobs and the API. Each part holds just the parts that it
/// uses.
pub(crate) struct Group {
    pub(crate) host: Arc<Host>,
    pub(crate) links: Arc<Links>,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) state: Arc<StateStore>,
    pub(crate) readiness: Arc<PublishedReadiness>,
    pub(crate) members: Arc<Members>,
    pub(crate) duty: Arc<Duty>,
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) transfer: Transfer,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) autopilot: Arc<Autopilot>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) writes: Writes,
    pub(crate) watchers: Arc<Watchers>,
    /// How often this replica has started, for the status.
    pub(crate) incarnation: AtomicU32,
}

impl Group {
    /// Assembles the parts from what an engine has recovered. Also returns the engine's initial readiness inputs.
    pub(crate) fn new(
        config: NodeConfig,
        folder: DataFolder,
        keys: Keys,
        vault: Vault,
        opened: Opened,
    ) -> Result<(Arc<Self>, ReadinessInputs), StartError> {
        let Opened { state, log, overlay, leased, replica, genesis, first, membership, is_alone, incarnation } = opened;
        let links = Arc::new(Links::default());
        let spares = Spares::new(links.clone());
        let state = Arc::new(StateStore::new(state, folder.state_folder().clone(), overlay.clone(), spares));
        let stored_genesis = state.read(|rows| catalog::query::genesis(rows));
        let founded = stored_genesis.map_err(|error| StartError::State(error.to_string()))?.is_some();
        let inputs = ReadinessInputs::new(is_alone, founded);

        let host = Arc::new(Host::new(config, keys, folder));
        let inbox = Inbox::new(SUBMIT_QUEUE_MAX);
        let identity = Arc::new(Identity { group: GroupId::of(replica), replica, genesis, first });
        let readiness = Arc::new(PublishedReadiness::new(host.clone(), inputs.readiness(replica, &membership)));
        let members = Arc::new(Members::new(identity.clone(), state.clone(), membership));
        // Weak, so that a download that outlives the node does not keep its state open.
        let rows = Arc::downgrade(&state);
        let catalog: Catalog = Box::new(move |read| {
            if let Some(state) = rows.upgrade() {
                state.read(|rows| read(rows));
            }
        });
        let blobs = Arc::new(Blobs::new(host.clone(), vault, links.clone(), members.subscribe(), (replica, catalog)));
        crate::group::ledger::archive::connect(&log, &state, &blobs);
        let transfer = Transfer::new(&host, &state, &log, &links);
        let told = inbox.clone();
        let demand = Demand::new(move || told.tell(Event::LedgerAwaited));
        let ledger =
            Arc::new(Ledger::new(host.clone(), identity.clone(), members.clone(), state.clone(), log, demand)?);
        let duty = Arc::new(Duty::new(replica, members.clone(), links.clone(), readiness.clone()));
        let autopilot = Autopilot::new(
            &host.config,
            identity.replica,
            members.clone(),
            duty.clone(),
            links.clone(),
            inbox.clone(),
            leased.clone(),
        );
        let observer = autopilot.observer.clone();
        let reads = Reads::new(
            host.clone(),
            readiness.clone(),
            state.clone(),
            ledger.clone(),
            inbox.clone(),
            leased.clone(),
            observer.clone(),
        );
        let reads = Arc::new(reads);
        let cluster = Arc::new(Cluster::new(host.clone(), state.clone(), members.clone(), reads.clone(), replica));
        let watchers = Watchers::new(host.clone(), &identity, readiness.clone(), overlay.clone(), ledger.clone());
        let writes = Writes {
            host: host.clone(),
            identity: identity.clone(),
            members: members.clone(),
            readiness: readiness.clone(),
            state: state.clone(),
            overlay,
            ledger: ledger.clone(),
            blobs: blobs.clone(),
            links: links.clone(),
            inbox: inbox.clone(),
            leased,
            observer,
            cluster: cluster.clone(),
        };
        let group = Self {
            host,
            links,
            blobs,
            identity,
            state,
            readiness,
            members,
            duty,
            ledger,
            transfer,
            inbox,
            autopilot: Arc::new(autopilot),
            reads,
            cluster,
            writes,
            watchers: Arc::new(watchers),
            incarnation: AtomicU32::new(incarnation.0),
        };
        Ok((Arc::new(group), inputs))
    }

    /// Whether clients should be sent to this node. A wrong clock fails this check, though reads are still served.
    pub(crate) fn ready(&self) -> Result<(), WriteError> {
        self.ready_in_group()?;
        self.cluster.standing.check()
    }

    /// The same without regard to the root group.
    pub(crate) fn ready_in_group(&self) -> Result<(), WriteError> {
        self.readiness.check().map_err(|refusal| match (refusal, self.transfer.fetcher.describe()) {
            (WriteError::NotReady(reason), Some(transfer)) => WriteError::NotReady(format!("{reason} ({transfer})")),
            (refusal, _) => refusal,
        })?;
        if self.host.departure.is_draining() {
            return Err(WriteError::NotReady("it is being removed from its cluster".to_owned()));
        }
        self.host.cluster_clock.check()
    }

    /// Publishes a newer epoch. If this replica is no longer alone, the engine must publish that readiness first.
    pub(crate) fn set_membership(&self, membership: Membership) {
        self.members.set_current(membership);
        // The signatures from the previous epoch may already be a quorum of this one.
        self.ledger.certify();
    }

    /// Publishes the readiness that follows from the Raft engine's inputs in an epoch.
    #[cfg(feature = "raft")]
    pub(crate) fn publish_readiness(&self, inputs: &ReadinessInputs, membership: &Membership) {
        self.readiness.publish(inputs.readiness(self.identity.replica, membership), inputs.quorum_lost_ns);
    }

    /// The epoch that a fetched snapshot belongs to.
    pub(crate) fn membership_of(&self, snapshot: &FjallState) -> Result<Membership, ReadError> {
        Ok(stored_membership(snapshot)?.unwrap_or_else(|| self.identity.first.clone()))
    }

    /// Signs durable heads, in rising order, and has the loop announce them to the peers.
    pub(crate) fn sign(&self, heads: &[Head]) -> Result<(), StopReason> {
        self.ledger.sign(heads)?;
        if !heads.is_empty() && self.members.current().members != [self.identity.replica] {
            self.inbox.tell(Event::Signed);
        }
        Ok(())
    }

    /// Counts a peer's signatures on heads. Stops the node if a quorum has signed a different ledger.
    pub(crate) fn hear_heads(&self, from: ReplicaId, signed: &[SignedHead]) {
        if let Err(reason) = self.ledger.hear_heads(from, signed).map_err(StopReason::from) {
            tracing::error!(%reason, "the node is stopping");
            self.fail(reason);
            self.inbox.tell(Event::SealingFailed);
        }
    }

    /// Records why the node stopped, and ends the watches. Only the first reason is kept.
    pub(crate) fn fail(&self, reason: StopReason) {
        use StopReason::{Ledger, Panicked, State};
        if matches!(reason, State(_) | Ledger(_) | Panicked) {
            // Without the marker, the node meets the damage again, and has another chance to write it.
            let _ = std::fs::write(self.host.config.data.join(SUSPECT), b"");
        }
        if self.host.lifetime.fail(reason) {
            self.watchers.close();
        }
    }
}
