//! Estimates from the last repair report: whether the scrub can meet its period, and what an idle vault is asked a month.

use std::collections::BTreeMap;
use std::time::Duration;

use bodies::upkeep::listings::PAGE_PIECES;
use serde::Serialize;

use crate::config::StorageConfig;
use crate::net::repair::Report;

const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);
/// The scrub may be late by this much, and a twentieth of its period, before it counts as behind.
const LATE_MIN: Duration = Duration::from_secs(60);

/// Whether the background scrub reads every copy within its period.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct ScrubPace {
    /// `scrub.period`.
    pub period_seconds: u64,
    /// How long reading everything takes at `repair.rate`; absent before the first repair pass.
    pub needed_seconds: Option<u64>,
    /// By how much the copy that was read longest ago is past the period.
    pub overdue_seconds: u64,
    /// The scrub needs longer than its period, or is clearly overdue.
    pub behind: bool,
}

/// What scrub and repair ask of a vault in 30 days while no client uses it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct VaultUpkeep {
    /// Requests, listings included.
    pub requests: u64,
    /// Those that are pages of listings, which cost more.
    pub listings: u64,
    /// Bytes that the scrub reads.
    pub read_bytes: u64,
    /// The same bytes if no member is in the vault's region, and otherwise 0.
    pub egress_bytes: u64,
    /// The replica that reads it.
    pub reader: u32,
}

impl ScrubPace {
    /// `age` is the time since the copy that was read longest ago was read. `disks` has the number of disks of each member.
    pub(super) fn new(
        config: &StorageConfig,
        report: Option<&Report>,
        age: Duration,
        disks: &BTreeMap<u32, u32>,
    ) -> Self {
        let needed_seconds = report.filter(|report| report.checked_ms > 0).map(|report| {
            let mut by_reader: BTreeMap<u32, u64> = BTreeMap::new();
            for (name, len) in &report.vault_bytes {
                let load = report.vault_loads.as_ref().and_then(|loads| loads.get(name));
                *by_reader.entry(load.map_or(0, |load| load.reader)).or_default() += len;
            }
            // In each slot the disks are read first, and then the vaults. Members and their disks are read in parallel.
            let of_disk = |(member, len): (&u32, &u64)| len / u64::from(disks.get(member).copied().unwrap_or(0).max(1));
            let disk_len = report.member_bytes.iter().map(of_disk).max().unwrap_or(0);
            (disk_len + by_reader.into_values().max().unwrap_or(0)).div_ceil(config.rate.max(1))
        });
        let (period, overdue) = (config.scrub_period, age.saturating_sub(config.scrub_period));
        let is_too_slow = needed_seconds.is_some_and(|needed| needed > period.as_secs().max(1));
        Self {
            period_seconds: period.as_secs(),
            needed_seconds,
            overdue_seconds: overdue.as_secs(),
            behind: is_too_slow || overdue > LATE_MIN + period / 20,
        }
    }
}

impl VaultUpkeep {
    pub(super) fn new(config: &StorageConfig, pace: &ScrubPace, report: &Report, vault: &str) -> Option<Self> {
        let (load, len) = (report.vault_loads.as_ref()?.get(vault)?, *report.vault_bytes.get(vault)?);
        let scrub = config.scrub_period.max(Duration::from_secs(pace.needed_seconds?));
        let monthly = |count: u64, every: Duration| (count as f64 * MONTH.div_duration_f64(every)).round() as u64;
        // Each of the 256 slots checks the marker and lists its pieces. Each repair pass samples one piece.
        let pages = 256 * (load.pieces / 256 / PAGE_PIECES + 1);
        let (listings, read_bytes) = (monthly(pages, scrub), monthly(len, scrub));
        let requests = monthly(load.pieces + pages + 256, scrub).saturating_add(monthly(1, config.repair_every));
        let egress_bytes = if load.is_remote { read_bytes } else { 0 };
        Some(Self { requests, listings, read_bytes, egress_bytes, reader: load.reader })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::net::repair::VaultLoad;

    const TB: u64 = 1_000_000_000_000;

    /// A 2+1 code over three vaults, which these members read.
    fn report(len: u64, readers: [u32; 3]) -> Report {
        let names = ["a", "b", "c"].map(str::to_owned);
        let load = |reader| VaultLoad { pieces: len >> 22, reader, is_remote: reader == 1 };
        Report {
            checked_ms: 1,
            vault_bytes: names.iter().map(|name| (name.clone(), len / 2)).collect(),
            vault_loads: Some(names.into_iter().zip(readers.map(load)).collect()),
            ..Report::default()
        }
    }

    #[test]
    fn a_scrub_is_behind_if_it_needs_too_long_or_is_overdue() {
        let pace = |report: Report, days: u64| {
            let pace = ScrubPace::new(
                &StorageConfig::default(),
                Some(&report),
                Duration::from_secs(days * 86_400),
                &[(1, 8)].into(),
            );
            (pace.needed_seconds.unwrap() / 86_400, pace.behind)
        };
        assert_eq!(pace(report(100 * TB, [1, 1, 1]), 0), (51, true));
        assert_eq!(pace(report(100 * TB, [1, 2, 3]), 31), (17, false));
        assert_eq!(pace(report(100 * TB, [1, 2, 3]), 32), (17, true));
        let on_member =
            |member| Report { checked_ms: 1, member_bytes: [(member, 160 * TB)].into(), ..Report::default() };
        assert_eq!([1, 2].map(|member| pace(on_member(member), 0)), [(6, false), (55, true)]);
    }

    #[test]
    fn the_upkeep_of_a_terabyte_is_as_the_manual_says() {
        let (config, report) = (StorageConfig::default(), report(TB, [1, 2, 3]));
        let pace = ScrubPace::new(&config, Some(&report), Duration::ZERO, &BTreeMap::new());
        let upkeep = |vault| VaultUpkeep::new(&config, &pace, &report, vault).unwrap();
        assert_eq!((upkeep("a").requests, upkeep("a").listings), (247_570, 256));
        assert_eq!((upkeep("a").egress_bytes, upkeep("b").egress_bytes), (TB / 2, 0));
    }
}
