//! When a volume will be full.

/// An estimate of this many seconds means a year or more.
pub const HORIZON_S: u64 = 365 * DAY_S;

const DAY_S: u64 = 24 * 3600;
/// Over a shorter time, the trimming of journals would pass for a trend.
const SPAN_S_MIN: u64 = 3600;
const SAMPLES_MIN: i128 = 10;
/// Keeps the sums of [`growth_per_day`] from overflowing.
const SAMPLES_MAX: usize = 2048;

/// The bytes by which the used space grows in a day, as a least-squares fit of the last day. Each sample is a time in seconds
/// and the used bytes, oldest first. Returns 0 if the used space shrinks, and `None` if the samples are too few.
pub fn growth_per_day(samples: &[(u64, u64)]) -> Option<u64> {
    let newest_s = samples.last()?.0;
    let [mut count, mut sum_x, mut sum_y, mut sum_xx, mut sum_xy] = [0_i128; 5];
    let mut span_s = 0_u64;
    for (time_s, used_len) in samples.iter().rev().take(SAMPLES_MAX) {
        let Some(age_s) = newest_s.checked_sub(*time_s).filter(|age_s| *age_s <= DAY_S) else { continue };
        let (x, y) = (-i128::from(age_s), i128::from(*used_len));
        (count, span_s) = (count + 1, span_s.max(age_s));
        (sum_x, sum_y, sum_xx, sum_xy) = (sum_x + x, sum_y + y, sum_xx + x * x, sum_xy + x * y);
    }
    if count < SAMPLES_MIN || span_s < SPAN_S_MIN {
        return None;
    }
    let growth = ((count * sum_xy - sum_x * sum_y) * i128::from(DAY_S)).checked_div(count * sum_xx - sum_x * sum_x)?;
    Some(u64::try_from(growth.max(0)).unwrap_or(u64::MAX))
}

/// The seconds until this growth has used the free bytes, between 1 and [`HORIZON_S`].
pub fn full_in_s(free_len: u64, growth_per_day: u64) -> u64 {
    let seconds = (u128::from(free_len) * u128::from(DAY_S)).checked_div(growth_per_day.into());
    seconds.and_then(|seconds| u64::try_from(seconds).ok()).map_or(HORIZON_S, |seconds| seconds.clamp(1, HORIZON_S))
}

/// The earliest of the members' estimates. A member without one may fill first, so a year is promised only if all have one.
pub fn earliest(estimates: impl IntoIterator<Item = Option<u64>>) -> Option<u64> {
    let (mut least, mut is_complete) = (HORIZON_S, true);
    for estimate in estimates {
        (least, is_complete) = (least.min(estimate.unwrap_or(HORIZON_S)), is_complete && estimate.is_some());
    }
    (is_complete || least < HORIZON_S).then_some(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minutes(count: u64, used: impl Fn(u64) -> u64) -> Vec<(u64, u64)> {
        (0..count).map(|minute| (1_800_000_000 + minute * 60, used(minute))).collect()
    }

    #[test]
    fn growth_needs_an_hour_and_follows_the_last_day() {
        assert_eq!(growth_per_day(&[]), None);
        assert_eq!(growth_per_day(&minutes(60, |minute| minute)), None);
        assert_eq!(growth_per_day(&minutes(61, |minute| minute * 1000)), Some(1_440_000));
        assert_eq!(growth_per_day(&minutes(61, |minute| 1000 - minute)), Some(0));
        assert_eq!(growth_per_day(&minutes(2000, |minute| minute.min(500))), Some(0));
        assert!(growth_per_day(&minutes(5000, |minute| u64::MAX * (minute % 2))).is_some());
    }

    #[test]
    fn a_year_is_promised_only_if_every_member_has_an_estimate() {
        assert_eq!(
            [(100, 50), (100, 0), (u64::MAX, 1)].map(|(free, growth)| full_in_s(free, growth)),
            [2 * DAY_S, HORIZON_S, HORIZON_S]
        );
        assert_eq!(earliest([Some(HORIZON_S), Some(HORIZON_S)]), Some(HORIZON_S));
        assert_eq!(earliest([Some(HORIZON_S), None]), None);
        assert_eq!(earliest([Some(9), None, Some(7)]), Some(7));
    }
}
