//! Replaces the stored state: by the snapshot of another member, or by a local copy without erased data.

use std::sync::Arc;
use std::sync::mpsc::sync_channel;

use dace::Stored;
use types::{ReplicaId, Timestamp};

use super::run::Loop;
use super::sealing::SealingMessage;
use crate::error::StopReason;
use crate::group::inbox::Event;
use crate::group::state::Copied;
use crate::group::transfer::fetch::Incoming;
use crate::host::clock;
use crate::host::folder::StateFolder;

impl Loop {
    /// Fetches a snapshot in the background. The result arrives as [`Event::Fetched`].
    pub(super) fn fetch(&self, cut: Timestamp, peers: &[ReplicaId]) {
        let links = peers.iter().filter_map(|peer| self.transport.links.get(peer).cloned()).collect();
        let group = self.group.clone();
        self.transport.runtime.spawn(async move {
            let fetched = group.transfer.fetcher.fetch(links, cut).await.inspect_err(|error| {
                tracing::warn!(%error, "cannot fetch a snapshot from another member; trying again");
            });
            group.inbox.tell(Event::Fetched(fetched.ok().map(Box::new)));
        });
    }

    /// Tells the driver if a running fetch has made progress.
    pub(super) fn follow_transfer(&mut self) {
        if self.group.transfer.fetcher.take_progress() {
            self.driver.handle_fetch_progress();
        }
    }

    /// Installs a fetched snapshot if the driver still needs it.
    pub(super) fn install(&mut self, incoming: Option<Box<Incoming>>) -> Result<(), StopReason> {
        let is_needed = self.driver.handle_fetched(clock::now(), incoming.as_ref().map(|incoming| incoming.cut));
        let Some(incoming) = incoming else { return Ok(()) };
        if !is_needed {
            self.discard(incoming);
            return Ok(());
        }
        let Incoming { cut, state, folder } = *incoming;
        let membership = self.group.membership_of(&state).map_err(StopReason::state)?;
        let state = Arc::new(state);
        let (done, installed) = sync_channel(1);
        let executed = self.executor.executed_to(cut);
        self.tell_sealer(SealingMessage::Install(state.clone(), StateFolder::clone(&folder), executed, done));
        installed.recv().map_err(|_| StopReason::SealerEnded)??;
        let group = self.group.clone();
        // Readers wait until the commands above the snapshot are executed again, or they would see the state go back.
        let (replacing, old) = group.state.replace(state.clone(), StateFolder::clone(&folder));
        group.state.overlay.usage().reset();
        self.executor.install(state, cut);
        self.driver.handle_installed(clock::now(), &Stored { cut, membership });
        self.drain(None)?;
        drop(replacing);
        self.discard(old);
        group.host.metrics.installed();
        tracing::info!(%cut, "installed a snapshot from another member");
        Ok(())
    }

    /// Has the files of a state removed. Closing it waits for its compactions, which the loop must not do.
    fn discard(&self, state: impl Send + 'static) {
        let fetcher = self.group.transfer.fetcher.clone();
        self.transport.runtime.spawn_blocking(move || {
            drop(state);
            fetcher.note_leftovers();
        });
    }

    /// Switches to a copy of the stored state, unless too much has changed since the copy was begun.
    pub(super) fn exchange(&mut self, copied: Copied) -> Result<(), StopReason> {
        let Copied { state, folder, taken } = copied;
        let (done, exchanged) = sync_channel(1);
        self.tell_sealer(SealingMessage::Exchange(state.clone(), folder.clone(), done));
        let is_taken = exchanged.recv().map_err(|_| StopReason::SealerEnded)??;
        let old = is_taken.then(|| {
            // Nothing is sealed meanwhile, so both states have the same rows.
            let (_replacing, old) = self.group.state.replace(state.clone(), folder);
            self.executor.relocate(state);
            old
        });
        let _ = taken.send(old);
        Ok(())
    }
}
