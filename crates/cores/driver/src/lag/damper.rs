//! Decides from a replica's lag whether it counts as lagging, without flapping.

/// A replica that lags again within this multiple of the limit after its return has relapsed.
const RELAPSE_LIMITS: u64 = 60;
/// Each relapse doubles the time for which it must stay caught up, up to this often.
const DOUBLINGS_MAX: u32 = 5;

/// The lag up to which a lagging replica has caught up. Admission lets a member that keeps pace stay nearly that far behind.
pub(super) fn caught_up_ns(limit_ns: u64) -> u64 {
    limit_ns / 5 * 2
}

#[derive(Default)]
pub(super) struct Damper {
    is_lagging: bool,
    /// When the lagging replica was last seen to be behind.
    behind_ns: u64,
    returned_ns: Option<u64>,
    relapses: u32,
}

impl Damper {
    /// Returns whether the replica counts as lagging. Only a simulation turns `holds` off.
    pub(super) fn update(&mut self, now_ns: u64, age_ns: u64, limit_ns: u64, holds: bool) -> bool {
        if !self.is_lagging && age_ns > limit_ns {
            let is_relapse = self.returned_ns.is_some_and(|at_ns| now_ns < at_ns + RELAPSE_LIMITS * limit_ns);
            self.relapses = if is_relapse { DOUBLINGS_MAX.min(self.relapses + 1) } else { 0 };
            self.is_lagging = true;
        }
        let hold_ns = if holds { caught_up_ns(limit_ns) << self.relapses } else { 0 };
        if age_ns > caught_up_ns(limit_ns) {
            self.behind_ns = now_ns;
        } else if self.is_lagging && now_ns >= self.behind_ns + hold_ns {
            (self.is_lagging, self.returned_ns) = (false, Some(now_ns));
        }
        self.is_lagging
    }
}
