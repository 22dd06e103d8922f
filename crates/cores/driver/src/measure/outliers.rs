//! Decides whether a member's delays stand out from those of its group, without flapping.

const MS: u64 = 1_000_000;

/// A delay stands out above this multiple of the group's, plus the margin.
const FACTOR: u64 = 3;
pub(crate) const MARGIN_NS: u64 = 25 * MS;
/// It must do so for this long, unless it is this many times the limit.
const ONSET_NS: u64 = 400 * MS;
const SEVERE_FACTOR: u64 = 8;
/// A member returns after this long below half the limit. Each relapse within the given time doubles that, this often.
pub(crate) const HOLD_NS: u64 = 2_000 * MS;
const RELAPSE_NS: u64 = 30_000 * MS;
const DOUBLINGS_MAX: u32 = 3;
/// A delay that ended within the onset was one late flush. Its member returns at once, unless it had another within this time.
const HICCUP_GAP_NS: u64 = 5_000 * MS;
/// A baseline above this is forgotten at once, so that a stall of the whole group does not hide a later fault.
const REMEMBERED_NS_MAX: u64 = 100 * MS;

/// The recent peak of one kind of delay among the quickest members that form a quorum.
#[derive(Clone, Copy, Default)]
pub(crate) struct Baseline(pub(crate) u64);

impl Baseline {
    pub(crate) fn update(&mut self, mut delays_ns: Vec<u64>, quorum: usize) {
        delays_ns.sort_unstable();
        delays_ns.truncate(quorum);
        self.0 = delays_ns.pop().unwrap_or(0).max((self.0 - self.0 / 8).min(REMEMBERED_NS_MAX));
    }

    /// A delay in percent of the limit above which it stands out.
    pub(crate) fn percent_of_limit(self, delay_ns: u64) -> u64 {
        delay_ns.saturating_mul(100) / self.0.saturating_mul(FACTOR).saturating_add(MARGIN_NS)
    }

    /// The part of a delay that is more than noise, and so may change the order of members.
    pub(crate) fn excess_ns(self, delay_ns: u64) -> u64 {
        delay_ns.saturating_sub(self.0.saturating_mul(2)).saturating_sub(MARGIN_NS / 5)
    }
}

/// Whether one member stands out.
#[derive(Default)]
pub(crate) struct Outlier {
    pub(crate) is_out: bool,
    /// Since when the measurements have contradicted `is_out`.
    contradicted_ns: Option<u64>,
    /// When it last began to stand out.
    left_ns: Option<u64>,
    /// Until when that may turn out to be one late flush.
    hiccup_until_ns: u64,
    /// When it was last above the limit.
    exceeded_ns: u64,
    returned_ns: Option<u64>,
    relapses: u32,
    peak_ns: u64,
}

impl Outlier {
    /// Takes the member's delay, and returns its slowly fading peak since the member began to stand out.
    pub(crate) fn peak_ns(&mut self, delay_ns: u64) -> u64 {
        self.peak_ns = if self.is_out { delay_ns.max(self.peak_ns - self.peak_ns / 64) } else { 0 };
        self.peak_ns
    }

    /// Takes the member's delay in percent of its limit.
    pub(crate) fn update(&mut self, now_ns: u64, percent: u64, hold_ns: u64) {
        if self.is_out && percent < 50 && now_ns < self.hiccup_until_ns {
            self.is_out = false;
        }
        if percent > 100 {
            self.exceeded_ns = now_ns;
        }
        let (is_contradicted, wait_ns) = if self.is_out {
            // A member whose usual delay is just below the limit must return too.
            (percent < 50 || now_ns >= self.exceeded_ns + RELAPSE_NS, hold_ns << self.relapses)
        } else {
            (percent > 100, if percent > 100 * SEVERE_FACTOR { 0 } else { ONSET_NS })
        };
        self.contradicted_ns = is_contradicted.then(|| self.contradicted_ns.unwrap_or(now_ns));
        if self.contradicted_ns.take_if(|since_ns| now_ns >= *since_ns + wait_ns).is_none() {
            return;
        }
        self.is_out = !self.is_out;
        if self.is_out {
            let is_isolated = self.left_ns.replace(now_ns).is_none_or(|at_ns| now_ns >= at_ns + HICCUP_GAP_NS);
            self.hiccup_until_ns = if is_isolated && wait_ns == 0 { now_ns + ONSET_NS } else { 0 };
            let is_relapse = self.returned_ns.is_some_and(|at_ns| now_ns < at_ns + RELAPSE_NS);
            self.relapses = if is_relapse { DOUBLINGS_MAX.min(self.relapses + 1) } else { 0 };
        } else {
            self.returned_ns = Some(now_ns);
        }
    }
}
