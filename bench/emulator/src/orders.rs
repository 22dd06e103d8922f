//! Orders to a running network: one by one, or from a file at their times.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::{Parser, Subcommand};

use crate::control::{self, Direction, Request, Ways};

/// What a running network is told.
#[derive(Subcommand)]
pub enum Ctl {
    /// Lay extra delay, loss, jitter or a bandwidth cap over links (`all` is any region).
    Degrade {
        a: String,
        b: String,
        /// Added to the delay of each way.
        #[arg(long, default_value_t = 0.0)]
        add_ms: f64,
        /// Percentage of packets dropped.
        #[arg(long)]
        loss: Option<f64>,
        #[arg(long)]
        jitter_pct: Option<f64>,
        #[arg(long)]
        mbit: Option<f64>,
        /// Only packets from A to B.
        #[arg(long)]
        one_way: bool,
    },
    /// Set the base round-trip time of links.
    SetRtt {
        a: String,
        b: String,
        rtt_ms: f64,
        #[arg(long)]
        one_way: bool,
    },
    /// Drop every packet between two regions.
    Cut {
        a: String,
        b: String,
        #[arg(long)]
        one_way: bool,
    },
    /// Cut a region off from all others.
    Isolate {
        region: String,
        #[arg(long, value_enum, default_value = "both")]
        direction: Direction,
    },
    /// Cut groups of regions off from each other: `partition a,b c,d`.
    Partition { groups: Vec<String> },
    /// Remove cuts and degradations, everywhere or between two regions.
    Heal {
        #[arg(default_value = control::ANY)]
        a: String,
        #[arg(default_value = control::ANY)]
        b: String,
        #[arg(long)]
        one_way: bool,
    },
}

impl Ctl {
    pub fn request(self) -> Request {
        let ways = |one| if one { Ways::OneWay } else { Ways::Both };
        match self {
            Ctl::Degrade { a, b, add_ms, loss, jitter_pct, mbit, one_way } => {
                Request::Degrade { a, b, ways: ways(one_way), add_ms, loss_pct: loss, jitter_pct, mbit }
            }
            Ctl::SetRtt { a, b, rtt_ms, one_way } => Request::SetRtt { a, b, ways: ways(one_way), rtt_ms },
            Ctl::Cut { a, b, one_way } => Request::Cut { a, b, ways: ways(one_way) },
            Ctl::Isolate { region, direction } => Request::Isolate { region, direction },
            Ctl::Partition { groups } => Request::Partition {
                groups: groups.iter().map(|g| g.split(',').map(str::to_string).collect()).collect(),
            },
            Ctl::Heal { a, b, one_way } => Request::Heal { a, b, ways: ways(one_way) },
        }
    }
}

/// A line of a play file: when, and a `ctl` command.
#[derive(Parser)]
#[command(no_binary_name = true)]
struct PlayLine {
    seconds: f64,
    #[command(subcommand)]
    ctl: Ctl,
}

/// Gives each order of a file at its time.
pub fn play(socket: &Path, file: &Path) -> Result<()> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let mut steps = Vec::new();
    for (n, line) in text.lines().enumerate() {
        let line = line.split('#').next().unwrap_or_default().trim();
        if line.is_empty() {
            continue;
        }
        let step = PlayLine::try_parse_from(line.split_whitespace())
            .with_context(|| format!("line {} of {}", n + 1, file.display()))?;
        if !step.seconds.is_finite() || step.seconds < 0.0 {
            bail!("line {}: bad time", n + 1);
        }
        steps.push((step.seconds, line.to_string(), step.ctl.request()));
    }
    steps.sort_by(|a, b| a.0.total_cmp(&b.0));
    let start = Instant::now();
    for (at, line, req) in steps {
        std::thread::sleep(Duration::from_secs_f64(at).saturating_sub(start.elapsed()));
        let reply = control::call(socket, &req)?;
        println!("{:.3} {line}: {}", start.elapsed().as_secs_f64(), reply.message);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn play_lines() {
        let l = PlayLine::try_parse_from("2.5 degrade a b --add-ms 100 --loss 2 --one-way".split(' ')).unwrap();
        assert_eq!(l.seconds, 2.5);
        assert_eq!(
            l.ctl.request(),
            Request::Degrade {
                a: "a".into(),
                b: "b".into(),
                ways: Ways::OneWay,
                add_ms: 100.0,
                loss_pct: Some(2.0),
                jitter_pct: None,
                mbit: None
            }
        );
        assert!(PlayLine::try_parse_from(["x", "heal"]).is_err());
    }
}
