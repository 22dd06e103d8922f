//! The flags of `entangle cluster plan`.

use std::path::PathBuf;

use api::plan::{Member, RoundTrip};
use clap::Args;

use super::RemoteArgs;
use crate::settings::size_of;

const TIME_MS_MAX: f64 = 60_000.0;

/// `entangle cluster plan`
#[derive(Args, Debug)]
pub(crate) struct ClusterPlanArgs {
    /// Plan without a cluster, for a member such as `east`, `east,4TB` or `north,arbiter`; repeat it for each member
    #[arg(long, value_name = "MEMBER", value_parser = parse_member)]
    #[arg(conflicts_with_all = ["add", "remove", "role", "endpoint", "group"])]
    pub(crate) member: Vec<Member>,
    /// Plan with one more member, written as for --member; a node that has joined may stand for its region
    #[arg(long, value_name = "MEMBER", value_parser = parse_member)]
    pub(crate) add: Vec<Member>,
    /// Plan without the member that has this name or replica number
    #[arg(long, value_name = "NODE")]
    pub(crate) remove: Vec<String>,
    /// Plan with another role for a member: `arbiter` or `full`
    #[arg(long, value_name = "NODE=ROLE", value_parser = parse_role)]
    pub(crate) role: Vec<(String, bool)>,
    /// Member failures to tolerate [default: the present number; with another number of members, that of `cluster faults` or the most]
    #[arg(long, value_name = "N")]
    pub(crate) faults: Option<u32>,
    /// Full copies of large objects on the members [default: as the default placement]
    #[arg(long, value_name = "N", conflicts_with = "code", value_parser = clap::value_parser!(u8).range(2..=16))]
    pub(crate) copies: Option<u8>,
    /// Reed-Solomon code with K data and M parity fragments on the members
    #[arg(long, value_name = "K+M", value_parser = parse_code)]
    pub(crate) code: Option<(u8, u8)>,
    /// Fewest copies with which a write succeeds while members are down
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=16))]
    pub(crate) min_copies: Option<u8>,
    /// Round trips in milliseconds, such as `east:west=12,east:east=0.5`; they override the file and the measurements
    #[arg(long, value_name = "A:B=MS", value_delimiter = ',', value_parser = parse_round_trip)]
    pub(crate) rtt: Vec<RoundTrip>,
    /// CSV matrix of round trips in milliseconds, whose first row and first column name the regions
    #[arg(long, value_name = "FILE")]
    pub(crate) rtt_file: Option<PathBuf>,
    /// Milliseconds that a disk takes to flush [default: measured, or 1 with --member]
    #[arg(long = "flush", value_name = "MS", value_parser = parse_time_us)]
    pub(crate) flush_us: Option<u64>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// Parses milliseconds, with or without the unit, into microseconds.
pub(crate) fn parse_time_us(text: &str) -> Result<u64, String> {
    match text.trim().trim_end_matches("ms").trim_end().parse::<f64>() {
        Ok(ms) if (0.0..=TIME_MS_MAX).contains(&ms) => Ok((ms * 1000.0).round() as u64),
        _ => Err(format!("`{text}` is not a number of milliseconds from 0 to {TIME_MS_MAX}")),
    }
}

fn parse_member(text: &str) -> Result<Member, String> {
    let mut parts = text.split(',').map(str::trim);
    let mut member = Member::default();
    member.region = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        // A bare number is more likely meant as a number of members than of bytes.
        let size = size_of(part).filter(|_| member.disk_bytes.is_none() && part.ends_with(char::is_alphabetic));
        match (is_arbiter(part), size) {
            (Some(arbiter), _) => member.arbiter = arbiter,
            (None, Some(_)) => member.disk_bytes = size,
            (None, None) => {
                return Err(format!(
                    "unexpected `{part}`; write one member as `east`, `east,4TB` or `east,arbiter`, and repeat the \
                     flag for each member"
                ));
            }
        }
    }
    Ok(member)
}

fn is_arbiter(role: &str) -> Option<bool> {
    matches!(role, "arbiter" | "full").then_some(role == "arbiter")
}

fn parse_role(text: &str) -> Result<(String, bool), &'static str> {
    let parsed = text.split_once('=').and_then(|(node, role)| Some((node.to_owned(), is_arbiter(role)?)));
    parsed.ok_or("write it as NODE=arbiter or NODE=full")
}

fn parse_code(text: &str) -> Result<(u8, u8), String> {
    let most = types::storage::PIECES_MAX;
    let number = |text: &str| text.trim().parse::<u8>().ok();
    text.split_once('+')
        .and_then(|(data, parity)| number(data).zip(number(parity)))
        .filter(|&(data, parity)| data >= 2 && parity >= 1 && usize::from(data) + usize::from(parity) <= most)
        .ok_or_else(|| format!("write it as 3+2, with at least 2+1 and at most {most} fragments"))
}

fn parse_round_trip(text: &str) -> Result<RoundTrip, String> {
    let parts = text.split_once('=').and_then(|(regions, time)| Some((regions.split_once(':')?, time)));
    let ((one, other), time) = parts.ok_or("write it as REGION:REGION=MILLISECONDS, such as east:west=12.5")?;
    Ok(RoundTrip::new(one.trim(), other.trim(), parse_time_us(time)?))
}
