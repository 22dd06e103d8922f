//! The routing table of one node: the announcements of its peers, and the route to each of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::ReplicaId;
use types::limits::MESH_RELAYS_MAX;

use super::selector::{Paths, Selector};
use super::{Announcement, Measurement, RELAY_COST_US, Reason, Route, Timing, Topology};

/// The route to `peer` has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RouteChange {
    pub(crate) peer: ReplicaId,
    pub(crate) route: Route,
    pub(crate) reason: Reason,
}

/// Routes to all peers.
#[derive(Debug)]
pub(crate) struct Table {
    timing: Timing,
    selectors: BTreeMap<ReplicaId, Selector>,
    rows: Topology,
}

impl Table {
    pub(crate) fn new(timing: Timing) -> Self {
        Self { timing, selectors: BTreeMap::new(), rows: Topology::new() }
    }

    pub(crate) fn set_peers(&mut self, peers: &BTreeSet<ReplicaId>) {
        self.selectors.retain(|peer, _| peers.contains(peer));
        self.rows.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            self.selectors.entry(*peer).or_default();
        }
    }

    /// The last announcement of each linked peer.
    pub(crate) fn rows(&self) -> &Topology {
        &self.rows
    }

    pub(crate) fn routes(&self) -> impl Iterator<Item = (ReplicaId, (Route, Reason))> {
        self.selectors.iter().map(|(peer, selector)| (*peer, selector.route()))
    }

    pub(crate) fn route(&self, peer: ReplicaId) -> Route {
        self.selectors.get(&peer).map_or(Route::Direct, |selector| selector.route().0)
    }

    /// Whether the hold time allows leaving the working route to `peer`.
    pub(crate) fn may_switch(&self, peer: ReplicaId, now: Duration) -> bool {
        self.selectors.get(&peer).is_some_and(|selector| selector.may_switch(&self.timing, now))
    }

    /// Stores an announcement, unless one with the same or a higher sequence number is known.
    pub(crate) fn announced(&mut self, origin: ReplicaId, announcement: Announcement) {
        let is_newer = self.rows.get(&origin).is_none_or(|known| announcement.sequence > known.sequence);
        if is_newer && self.selectors.contains_key(&origin) {
            self.rows.insert(origin, announcement);
        }
    }

    /// `relay` could not forward to `target` after its announcement `sequence`. A later announcement overrides the error.
    pub(crate) fn path_error(&mut self, relay: ReplicaId, target: ReplicaId, sequence: u64) {
        if let Some(row) = self.rows.get_mut(&relay).filter(|row| row.sequence <= sequence)
            && let Some(link) = row.links.get_mut(&target)
        {
            link.forwards = false;
        }
    }

    /// Forgets the announcement of a peer whose link has ended. A restarted peer counts its announcements from the start.
    pub(crate) fn disconnected(&mut self, peer: ReplicaId) {
        self.rows.remove(&peer);
    }

    pub(crate) fn connected_directly(&mut self, peer: ReplicaId, now: Duration) {
        if let Some(selector) = self.selectors.get_mut(&peer) {
            selector.connected_directly(now);
        }
    }

    /// Selects every route again. `direct` holds the direct paths that work, and `is_relay` says which of those peers may
    /// be used as relays.
    pub(crate) fn select(
        &mut self,
        direct: &BTreeMap<ReplicaId, Measurement>,
        is_relay: impl Fn(ReplicaId) -> bool,
        now: Duration,
    ) -> Vec<RouteChange> {
        let offers = self.rows.iter().filter(|(relay, row)| row.relays && is_relay(**relay));
        let mut relays: Vec<_> =
            offers.filter_map(|(relay, row)| Some((direct.get(relay)?.cost_us(), *relay, row))).collect();
        relays.sort_unstable_by_key(|(cost, relay, _)| (*cost, *relay));
        relays.truncate(MESH_RELAYS_MAX);
        let mut changes = Vec::new();
        for (&peer, selector) in &mut self.selectors {
            let relayed = relays.iter().filter(|(_, relay, _)| *relay != peer).filter_map(|(first, relay, row)| {
                let second = row.links.get(&peer).filter(|link| link.forwards)?.direct?;
                Some((Route::Relay(*relay), first + RELAY_COST_US + second.cost_us()))
            });
            let paths: Paths = relayed.chain(direct.get(&peer).map(|path| (Route::Direct, path.cost_us()))).collect();
            let (before, _) = selector.route();
            let has_loss = direct.get(&peer).is_some_and(|path| path.loss_permille > 0);
            selector.select(&paths, has_loss, &self.timing, now);
            let (route, reason) = selector.route();
            if route != before {
                changes.push(RouteChange { peer, route, reason });
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::routing::LinkReport;

    /// Round trips in ms between five nodes, `None` where the path is down. Only the upper triangle is read.
    type Matrix = [[Option<u32>; 5]; 5];

    fn paths_of(matrix: &Matrix, node: usize) -> BTreeMap<ReplicaId, Measurement> {
        let path = |peer: usize| {
            let round_trip_us = matrix[node.min(peer)][node.max(peer)]? * 1000;
            Some((ReplicaId(peer as u32), Measurement { round_trip_us, ..Measurement::default() }))
        };
        (0..5).filter(|peer| *peer != node).filter_map(path).collect()
    }

    fn row(matrix: &Matrix, node: usize, sequence: u64) -> Announcement {
        let report = |path| LinkReport { is_linked: true, direct: Some(path), forwards: true, ..LinkReport::default() };
        let links = paths_of(matrix, node).into_iter().map(|(peer, path)| (peer, report(path))).collect();
        Announcement { sequence, relays: true, links }
    }

    /// The table of node 0 after it has seen `matrix` for two minutes.
    fn converged(matrix: &Matrix) -> Table {
        let mut table = Table::new(Timing::default());
        table.set_peers(&(1..5).map(ReplicaId).collect());
        (1..5).for_each(|node| table.announced(ReplicaId(node as u32), row(matrix, node, 7)));
        (0..120).for_each(|second| drop(table.select(&paths_of(matrix, 0), |_| true, Duration::from_secs(second))));
        table
    }

    #[test]
    fn sequence_numbers_order_announcements_and_path_errors() {
        let mut matrix = [[Some(50); 5]; 5];
        (matrix[0][1], matrix[1][2], matrix[1][3], matrix[1][4]) = (None, Some(10), Some(20), None);
        let (target, near, far) = (ReplicaId(1), ReplicaId(2), ReplicaId(3));
        let mut table = converged(&matrix);
        let route = |table: &mut Table| {
            table.select(&paths_of(&matrix, 0), |_| true, Duration::from_secs(120));
            table.route(target)
        };
        table.path_error(near, target, 6);
        table.announced(near, Announcement { sequence: 7, ..Announcement::default() });
        assert_eq!(route(&mut table), Route::Relay(near), "both messages are stale");
        table.path_error(near, target, 7);
        assert_eq!(route(&mut table), Route::Relay(far));
        table.announced(far, Announcement { relays: false, ..row(&matrix, 3, 8) });
        assert_eq!(route(&mut table), Route::Direct);
    }

    proptest! {
        #[test]
        fn every_route_is_a_working_path_close_to_the_best(
            matrix in prop::array::uniform5(prop::array::uniform5(prop::option::weighted(0.7, 1_u32..300))),
        ) {
            let table = converged(&matrix);
            let cost = |from: u32, to: u32| paths_of(&matrix, from as usize).get(&ReplicaId(to)).map(Measurement::cost_us);
            for peer in 1..5 {
                let via = |relay: u32| Some(cost(0, relay)? + RELAY_COST_US + cost(relay, peer)?);
                let best = (1..5).filter_map(via).chain(cost(0, peer)).min();
                let chosen = table.route(ReplicaId(peer)).relay().map_or(cost(0, peer), |relay| via(relay.0));
                prop_assert_eq!(chosen.is_some(), best.is_some());
                prop_assert!(chosen <= best.map(|best| best * 10 / 9 + 5000), "{chosen:?} instead of {best:?}");
            }
        }
    }
}
