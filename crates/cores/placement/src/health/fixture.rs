//! A group for the tests of health and of the permit.

use std::collections::BTreeMap;

use types::ReplicaId;
use types::storage::Rule;

use super::evidence::{Evidence, MemberReport};
use super::measurement::{Census, DiskMark, RegionCensus};
use super::promise::Promise;
use crate::holders::{Holders, State};
use crate::sites::Sites;

pub(super) struct Group {
    pub(super) holders: Holders,
    pub(super) census: Census,
    promise: Promise,
    reports: BTreeMap<ReplicaId, MemberReport>,
}

impl Group {
    /// All members work, and a pass has just found what the rule promises. See [`Sites::of_letters`].
    pub(super) fn measured(regions: &str, f: u32, rule: Rule) -> Self {
        let holders = Holders::new(Sites::of_letters(regions, f));
        let promise = Promise::of(&holders, &[(rule, "photos".to_owned())], &Rule::MEMBERS);
        let members = || holders.sites.members.iter();
        let census = Census {
            members: members().map(|member| member.id).collect(),
            counted_members: members().map(|member| (member.id, DiskMark::default())).collect(),
            margins: promise.intact,
            regions: Some(RegionCensus {
                members: members().map(|member| (member.id, member.region.clone())).collect(),
                ..RegionCensus::default()
            }),
            arbiters: Some(members().filter(|member| member.is_arbiter).map(|member| member.id).collect()),
            ..Census::default()
        };
        let report = MemberReport { takes_writes: true, ..MemberReport::default() };
        let reports = members().map(|member| (member.id, report)).collect();
        Self { holders, census, promise, reports }
    }

    pub(super) fn report(&mut self, member: u32) -> &mut MemberReport {
        self.reports.entry(ReplicaId(member)).or_default()
    }

    pub(super) fn set_full(&mut self, member: u32, is_full: bool) {
        self.report(member).takes_writes = !is_full;
        self.holders.states.insert(ReplicaId(member), if is_full { State::Full } else { State::Up });
    }

    pub(super) fn evidence(&self) -> Evidence<'_> {
        Evidence {
            holders: &self.holders,
            promise: &self.promise,
            reports: &self.reports,
            vaults: &self.holders.vaults,
            last_census: Some(&self.census),
            has_same_rules: true,
            has_unreadable: false,
        }
    }
}
