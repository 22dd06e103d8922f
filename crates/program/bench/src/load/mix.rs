//! What requests do, and in which shares.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;

use super::pick::Pick;
use crate::random::Random;

/// What one request does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Op {
    /// Reads one of the objects.
    Get,
    /// Writes over one of the objects.
    Update,
    /// Writes a new object.
    Put,
    /// Lists all objects that were written first, page after page, and counts as one.
    List,
}

impl Op {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Get, Self::Update, Self::Put, Self::List];

    /// As users write it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Update => "update",
            Self::Put => "put",
            Self::List => "list",
        }
    }
}

/// Shares of operations: `put`, `get=90,update=10`, or one that has a name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mix {
    name: String,
    /// Parts of [`Mix::total`]; none is zero.
    shares: Vec<(Op, u32)>,
    total: u32,
}

/// Mixes that have a name. Those of YCSB: Cooper et al., Benchmarking Cloud Serving Systems with YCSB, SoCC 2010, table 2.
const NAMED: [(&str, &[(Op, u32)]); 5] = [
    ("mixed", &[(Op::Get, 50), (Op::Put, 50)]),
    ("ycsb-a", &[(Op::Get, 50), (Op::Update, 50)]),
    ("ycsb-b", &[(Op::Get, 95), (Op::Update, 5)]),
    ("ycsb-c", &[(Op::Get, 100)]),
    ("ycsb-d", &[(Op::Get, 95), (Op::Put, 5)]),
];

/// A share above this is a slip of the hand.
const SHARE_MAX: u32 = 1_000_000;

impl Mix {
    /// Which objects its users mean when they do not say: YCSB has its own opinion.
    #[must_use]
    pub fn usual_pick(&self) -> Pick {
        match self.name.as_str() {
            "ycsb-a" | "ycsb-b" | "ycsb-c" => Pick::Zipf(Pick::YCSB_EXPONENT),
            "ycsb-d" => Pick::Latest,
            _ => Pick::Uniform,
        }
    }

    /// Whether some requests have a body.
    #[must_use]
    pub fn writes(&self) -> bool {
        self.shares.iter().any(|(op, _)| matches!(op, Op::Put | Op::Update))
    }

    /// Whether there have to be objects before the load begins.
    #[must_use]
    pub fn needs_objects(&self) -> bool {
        self.shares.iter().any(|(op, _)| *op != Op::Put)
    }

    pub(super) fn draw(&self, random: &mut Random) -> Op {
        let mut at = random.below(u64::from(self.total));
        for (op, share) in &self.shares {
            match at.checked_sub(u64::from(*share)) {
                Some(rest) => at = rest,
                None => return *op,
            }
        }
        unreachable!("the shares make the total")
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl FromStr for Mix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let shares = match NAMED.iter().find(|(name, _)| *name == text) {
            Some((_, shares)) => shares.to_vec(),
            None => text.split(',').map(share).collect::<Result<_, _>>()?,
        };
        let total = shares.iter().map(|(_, share)| share).sum();
        Ok(Self { name: text.to_owned(), shares, total })
    }
}

fn share(text: &str) -> Result<(Op, u32), String> {
    let (name, share) = text.split_once('=').unwrap_or((text, "100"));
    let op = Op::ALL.into_iter().find(|op| op.name() == name).ok_or_else(|| {
        let named: Vec<_> = Op::ALL.iter().map(|op| op.name()).chain(NAMED.iter().map(|(name, _)| *name)).collect();
        format!("there is no {name}: write {}, or shares such as get=90,update=10", named.join(", "))
    })?;
    match share.parse() {
        Ok(share @ 1..=SHARE_MAX) => Ok((op, share)),
        _ => Err(format!("{share} is not a valid share of {name}: write a whole number, such as 10")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRAWS: u32 = 100_000;

    #[test]
    fn mixes_have_the_shares_that_they_claim() {
        for (text, claimed) in [
            ("ycsb-a", [50, 50, 0, 0]),
            ("ycsb-b", [95, 5, 0, 0]),
            ("ycsb-c", [100, 0, 0, 0]),
            ("ycsb-d", [95, 0, 5, 0]),
            ("mixed", [50, 0, 50, 0]),
            ("put", [0, 0, 100, 0]),
            ("list=1,get=2,update=1", [50, 25, 0, 25]),
        ] {
            let mix: Mix = text.parse().expect("a mix");
            let mut random = Random::new(1);
            let mut seen = [0_u32; 4];
            for _ in 0..DRAWS {
                let op = mix.draw(&mut random);
                seen[Op::ALL.iter().position(|one| *one == op).expect("one of all")] += 1;
            }
            for (seen, claimed) in seen.into_iter().zip(claimed) {
                let expected = claimed * DRAWS / 100;
                // Four standard deviations are below 0.7 % of the draws.
                assert!(
                    seen.abs_diff(expected) <= if claimed % 100 == 0 { 0 } else { 700 },
                    "{text}: {seen} of {expected}"
                );
            }
        }
    }

    #[test]
    fn what_is_no_mix_is_refused_with_what_is() {
        for (text, said) in [
            ("read", "get, update"),
            ("get=0", "not a valid share"),
            ("get=x", "not a valid share"),
            ("", "there is no"),
        ] {
            let refused = text.parse::<Mix>().expect_err("no mix");
            assert!(refused.contains(said), "{refused}");
        }
    }
}
