//! Which of the objects a request is about.

use std::fmt;
use std::str::FromStr;

use crate::random::Random;

/// How objects are chosen.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Pick {
    /// Each is as likely as any other.
    Uniform,
    /// The object at rank r, counted from 1, is chosen in proportion to `1 / r^exponent`. The popular ones lie scattered.
    Zipf(f64),
    /// The newest is the most popular one, the others follow as with Zipf.
    Latest,
}

impl Pick {
    /// What YCSB takes where nobody says otherwise.
    pub const YCSB_EXPONENT: f64 = 0.99;
    const EXPONENT_MAX: f64 = 10.0;
}

/// As users write it.
impl fmt::Display for Pick {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Uniform => f.write_str("uniform"),
            Self::Zipf(exponent) => write!(f, "zipf={exponent}"),
            Self::Latest => f.write_str("latest"),
        }
    }
}

impl FromStr for Pick {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            None if text == "uniform" => Ok(Self::Uniform),
            None if text == "zipf" => Ok(Self::Zipf(Self::YCSB_EXPONENT)),
            None if text == "latest" => Ok(Self::Latest),
            Some(("zipf", exponent)) => match exponent.parse() {
                Ok(exponent) if exponent > 0.0 && exponent <= Self::EXPONENT_MAX => Ok(Self::Zipf(exponent)),
                _ => Err(format!("{exponent} is not a valid exponent: write a number above 0, such as zipf=0.99")),
            },
            _ => Err("write uniform, zipf, zipf=EXPONENT or latest".to_owned()),
        }
    }
}

/// A choice among so many objects that were there first, and those that came since.
#[derive(Clone, Copy, Debug)]
pub(super) enum Picker {
    Uniform,
    /// What carries rank r to object `r * stride % count`, a different one for each.
    Scattered {
        ranks: Zipf,
        count: u64,
        stride: u64,
    },
    /// Ranks count from the newest.
    Latest(Zipf),
}

impl Picker {
    /// `count` is neither zero nor above 2^32.
    pub(super) fn new(pick: Pick, count: u64) -> Self {
        match pick {
            Pick::Uniform => Self::Uniform,
            Pick::Zipf(exponent) => Self::Scattered { ranks: Zipf::new(count, exponent), count, stride: stride(count) },
            Pick::Latest => Self::Latest(Zipf::new(count, Pick::YCSB_EXPONENT)),
        }
    }

    /// One of the numbers below `present`, which is not below the count that was there first.
    pub(super) fn draw(&self, random: &mut Random, present: u64) -> u64 {
        match self {
            Self::Uniform => random.below(present),
            Self::Scattered { ranks, count, stride } => ranks.draw(random) * stride % count,
            Self::Latest(ranks) => present - 1 - ranks.draw(random),
        }
    }
}

/// A number without a common divisor with `count`, some way off: neighbours in popularity are no neighbours by name.
fn stride(count: u64) -> u64 {
    let divisor = |mut a: u64, mut b: u64| {
        while b != 0 {
            (a, b) = (b, a % b);
        }
        a
    };
    (count * 618 / 1000 + 1..)
        .find(|stride| divisor(*stride, count) == 1)
        .expect("a prime above the count, at the latest")
}

/// Ranks by Zipf's law: exact, and without a table, however many there are (Hörmann and Derflinger, Rejection-inversion to generate
/// variates from monotone discrete distributions, ACM TOMACS 6, 1996).
///
/// The area below `x^-exponent` takes the place of the sum. A point of it is drawn and carried back to its x; the rank is the nearest whole
/// number, unless the point lies in the part of the rank's strip that is more than the rank's share.
#[derive(Clone, Copy, Debug)]
pub(super) struct Zipf {
    exponent: f64,
    /// The last rank.
    last: f64,
    /// Between these areas the points lie.
    areas: (f64, f64),
    /// So far below its rank an x is good without a further look.
    near: f64,
}

impl Zipf {
    fn new(count: u64, exponent: f64) -> Self {
        #[expect(clippy::cast_precision_loss, reason = "exact up to 2^53 objects")]
        let last = count as f64;
        let mut new = Self { exponent, last, areas: (0.0, 0.0), near: 0.0 };
        new.areas = (new.area(1.5) - 1.0, new.area(last + 0.5));
        new.near = 2.0 - new.x(new.area(2.5) - new.weight(2.0));
        new
    }

    /// A rank, counted from 0.
    fn draw(&self, random: &mut Random) -> u64 {
        let (low, high) = self.areas;
        loop {
            let area = high + random.share() * (low - high);
            let x = self.x(area);
            let rank = x.round().clamp(1.0, self.last);
            if rank - x <= self.near || area >= self.area(rank + 0.5) - self.weight(rank) {
                #[expect(
                    clippy::cast_possible_truncation,
                    clippy::cast_sign_loss,
                    reason = "from 1 to a whole number"
                )]
                return rank as u64 - 1;
            }
        }
    }

    fn weight(&self, rank: f64) -> f64 {
        rank.powf(-self.exponent)
    }

    /// The area from 1 to x: `(x^(1 - exponent) - 1) / (1 - exponent)`, and its limit `ln x` at the exponent 1.
    fn area(&self, x: f64) -> f64 {
        let log = x.ln();
        let power = (1.0 - self.exponent) * log;
        if power.abs() < NEAR_ZERO { log * (1.0 + power / 2.0) } else { log * power.exp_m1() / power }
    }

    /// The x up to which the area is so large.
    fn x(&self, area: f64) -> f64 {
        // Not below -1, but for rounding.
        let power = ((1.0 - self.exponent) * area).max(-1.0);
        let log = if power.abs() < NEAR_ZERO { area * (1.0 - power / 2.0) } else { area * power.ln_1p() / power };
        log.exp()
    }
}

/// Below this the second term of a series is as good as all of it.
const NEAR_ZERO: f64 = 1e-8;

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    const COUNT: u64 = 1_000;
    const DRAWS: usize = 200_000;

    fn drawn(pick: Pick, present: u64) -> Vec<usize> {
        let picker = Picker::new(pick, COUNT);
        let mut random = Random::new(7);
        let mut seen = vec![0; usize::try_from(present).expect("few")];
        for _ in 0..DRAWS {
            seen[usize::try_from(picker.draw(&mut random, present)).expect("few")] += 1;
        }
        seen
    }

    /// The shares of the ranks, by the definition.
    fn shares(exponent: f64) -> Vec<f64> {
        let weights: Vec<f64> = (1..=1_000).map(|rank| f64::from(rank).powf(-exponent)).collect();
        let sum: f64 = weights.iter().sum();
        weights.iter().map(|weight| weight / sum).collect()
    }

    /// Pearson's chi-squared test, rare ranks taken together. By chance alone it fails once in more than a million seeds.
    #[expect(clippy::cast_precision_loss, reason = "small numbers")]
    fn assert_distributed(seen: &[usize], shares: &[f64], what: &str) {
        const EXPECTED_MIN: f64 = 20.0;
        assert_eq!(seen.len(), shares.len());
        let (mut statistic, mut bins) = (0.0, 0.0);
        let (mut found, mut expected) = (0.0, 0.0);
        for (rank, (seen, share)) in seen.iter().zip(shares).enumerate() {
            found += *seen as f64;
            expected += share * DRAWS as f64;
            if expected >= EXPECTED_MIN || rank + 1 == shares.len() {
                statistic += (found - expected) * (found - expected) / expected.max(1.0);
                bins += 1.0;
                (found, expected) = (0.0, 0.0);
            }
        }
        let degrees: f64 = bins - 1.0;
        assert!(
            statistic < degrees + 6.0 * (2.0 * degrees).sqrt() + 12.0,
            "{what}: {statistic:.0} with {degrees} degrees"
        );
    }

    fn by_rank(seen: &[usize]) -> Vec<usize> {
        let stride = usize::try_from(stride(COUNT)).expect("small");
        (0..seen.len()).map(|rank| seen[rank * stride % seen.len()]).collect()
    }

    #[test]
    fn zipf_has_the_shares_of_its_definition() {
        for exponent in [0.2, 0.99, 1.0, 1.000_000_000_1, 2.0, 10.0] {
            let seen = by_rank(&drawn(Pick::Zipf(exponent), COUNT));
            assert_distributed(&seen, &shares(exponent), &format!("exponent {exponent}"));
        }
    }

    /// What the test above is worth.
    #[test]
    #[should_panic(expected = "exponent 0.99, not 0.95")]
    fn a_slightly_different_exponent_would_be_noticed() {
        let seen = by_rank(&drawn(Pick::Zipf(0.95), COUNT));
        assert_distributed(&seen, &shares(0.99), "exponent 0.99, not 0.95");
    }

    #[test]
    fn the_latest_are_the_popular_ones() {
        let mut seen = drawn(Pick::Latest, COUNT + 500);
        seen.reverse();
        assert_distributed(&seen[..1_000], &shares(Pick::YCSB_EXPONENT), "latest");
        assert_eq!(seen[1_000..].iter().sum::<usize>(), 0, "as many as there were first");
        assert_distributed(&drawn(Pick::Uniform, COUNT), &[0.001; 1_000], "uniform");
    }

    #[test]
    fn the_popular_objects_are_scattered_and_each_has_its_own_rank() {
        for count in [1, 2, 3, 10, 618, 1_000, 1_024, 9_973] {
            let stride = stride(count);
            assert_eq!((0..count).map(|rank| rank * stride % count).collect::<HashSet<_>>().len() as u64, count);
        }
        let mut random = Random::new(1);
        for (count, present) in [(1, 1), (2, 2), (u64::from(u32::MAX), u64::from(u32::MAX) + 5)] {
            for pick in [Pick::Uniform, Pick::Zipf(0.99), Pick::Zipf(10.0), Pick::Latest] {
                let picker = Picker::new(pick, count);
                assert!((0..10_000).all(|_| picker.draw(&mut random, present) < present), "{pick} of {count}");
            }
        }
    }

    #[test]
    fn what_is_no_choice_is_refused() {
        for pick in [Pick::Uniform, Pick::Zipf(0.8), Pick::Latest] {
            assert_eq!(pick.to_string().parse(), Ok(pick));
        }
        for text in ["zipfian", "zipf=", "zipf=0", "zipf=nan", "latest=2"] {
            assert!(text.parse::<Pick>().is_err(), "{text}");
        }
    }
}
