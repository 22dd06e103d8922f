//! Members store the same writes, so with equal thresholds they would all flush and checkpoint at the same moment, and
//! no quorum would have a free disk. Each member therefore lowers its thresholds by its own amount.

use std::time::Duration;

use store::state::FjallOptions;
use types::ReplicaId;

/// Each step lowers a threshold by `1 / PARTS` of it.
const PARTS: u32 = 16;
/// The number of distinct thresholds.
const STEPS: u32 = 5;

/// How far one member lowers its thresholds: by up to a quarter. The default, which the first replica has, lowers nothing.
#[derive(Clone, Copy, Default)]
pub struct Stagger {
    steps: u32,
}

impl Stagger {
    /// The amounts of a member.
    pub fn of(replica: ReplicaId) -> Self {
        Self { steps: replica.0.saturating_sub(1) % STEPS }
    }

    /// Lowers a threshold of size.
    pub fn amount(self, threshold: u64) -> u64 {
        threshold - threshold / u64::from(PARTS) * u64::from(self.steps)
    }

    /// Lowers a threshold of time.
    pub fn time(self, threshold: Duration) -> Duration {
        threshold / PARTS * (PARTS - self.steps)
    }

    /// The options for this member's state. A cache of less than the default write buffer means a small memory budget, and
    /// shrinks the write buffers too, by up to half.
    pub fn state_options(self, cache_len: u64) -> FjallOptions {
        let default = FjallOptions::default();
        let write_buffer_len = cache_len.clamp(default.write_buffer_len / 2, default.write_buffer_len);
        FjallOptions { cache_len, write_buffer_len: self.amount(write_buffer_len), ..default }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_members_have_five_thresholds_and_none_is_raised() {
        let members = || (1..=6).map(|replica| Stagger::of(ReplicaId(replica)));
        let buffers: Vec<u64> =
            members().map(|stagger| stagger.state_options(32 << 20).write_buffer_len >> 20).collect();
        assert_eq!(buffers, [16, 15, 14, 13, 12, 16]);
        assert_eq!(Stagger::default().state_options(8 << 20).write_buffer_len, 8 << 20);
        let times: Vec<u64> = members().map(|stagger| stagger.time(Duration::from_secs(64)).as_secs()).collect();
        assert_eq!(times, [64, 60, 56, 52, 48, 64]);
    }
}
