//! The flags of `entangle bench`.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use bench::load::{Mix, Pick};
use clap::{Args, Subcommand, ValueEnum};

use super::RemoteArgs;
use crate::bucket_path;
use crate::settings::size_of;

/// `entangle bench`
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct BenchArgs {
    #[command(subcommand)]
    pub(crate) command: Option<BenchCommand>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
    /// A region and its server, instead of --endpoint; may be repeated. Clients are spread evenly, and results are per
    /// region
    #[arg(long, value_name = "REGION=URL", conflicts_with = "endpoint", value_parser = parse_place)]
    pub(crate) at: Vec<(String, String)>,
    /// Protocol of the servers
    #[arg(long, value_enum, default_value = "s3")]
    pub(crate) api: BenchApi,
    /// Workload: get, update, put (new objects), list, mixed, ycsb-a to ycsb-d, or a mix such as get=90,update=10
    #[arg(long, value_name = "WHAT", default_value = "put")]
    pub(crate) op: Mix,
    /// Key distribution: uniform, zipf, zipf=EXPONENT or latest [default: uniform, or that of the YCSB workload]
    #[arg(long, value_name = "HOW")]
    pub(crate) pick: Option<Pick>,
    /// Number of objects written beforehand for get, update and list
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) objects: u32,
    /// Give each region its own objects
    #[arg(long)]
    pub(crate) apart: bool,
    /// Object size, such as 1KiB or 8MiB, or a range such as 1KiB..64KiB
    #[arg(long, value_name = "SIZE", default_value = "1KiB", value_parser = parse_sizes)]
    pub(crate) size: RangeInclusive<usize>,
    /// Number of concurrent clients
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) clients: u32,
    /// Total requests per second; latency counts from when each was due [default: closed loop]
    #[arg(long, value_name = "N", value_parser = parse_positive)]
    pub(crate) rate: Option<f64>,
    /// Duration of the measurement
    #[arg(long, value_name = "N", default_value = "10", value_parser = parse_positive)]
    pub(crate) seconds: f64,
    /// Measure this many requests instead of a duration
    #[arg(long, value_name = "N", conflicts_with = "seconds", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) requests: Option<u64>,
    /// Seconds of load before the measurement begins
    #[arg(long, value_name = "N", default_value = "0.5", value_parser = parse_seconds)]
    pub(crate) warm_up: f64,
    /// Request timeout in seconds
    #[arg(long, value_name = "N", default_value = "30", value_parser = parse_positive)]
    pub(crate) timeout: f64,
    /// Threads of the load generator
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) threads: u16,
    /// Include the body's hash in request signatures
    #[arg(long)]
    pub(crate) signed: bool,
    /// Send a new request ID with each write, as the AWS SDKs do
    #[arg(long)]
    pub(crate) request_ids: bool,
    /// Give the objects random keys instead of ascending ones
    #[arg(long)]
    pub(crate) random_keys: bool,
    /// Read only this many bytes of an object, at a random offset
    #[arg(long, value_name = "SIZE", value_parser = parse_size, conflicts_with = "check")]
    pub(crate) range: Option<usize>,
    /// Bucket; created if missing. The objects are left in it
    #[arg(long, value_name = "NAME", default_value = "entangle-bench", value_parser = bucket_path::parse_name)]
    pub(crate) bucket: String,
    /// Run number in the object keys; repeat it to reuse an earlier run's objects [default: from the clock]
    #[arg(long, value_name = "N")]
    pub(crate) run: Option<u64>,
    /// Write a CSV line for every request to this file
    #[arg(long, value_name = "FILE")]
    pub(crate) log: Option<PathBuf>,
    /// Check afterwards that the history is linearizable
    #[arg(long, conflicts_with = "run")]
    pub(crate) check: bool,
}

/// What servers speak.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BenchApi {
    /// S3
    S3,
    /// Entangle's native API
    Native,
    /// etcd 3 over gRPC, without TLS or authentication
    Etcd,
}

fn parse_place(text: &str) -> Result<(String, String), String> {
    let is_name =
        |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    match text.split_once('=') {
        Some((region, url)) if is_name(region) => Ok((region.to_owned(), url.to_owned())),
        _ => Err("write it as eu-west=http://HOST:PORT, the region in letters, digits and hyphens".to_owned()),
    }
}

fn parse_sizes(text: &str) -> Result<RangeInclusive<usize>, String> {
    let (least, most) = text.split_once("..").unwrap_or((text, text));
    let (least, most) = (parse_size(least)?, parse_size(most)?);
    if least > most { Err(format!("{text}: write the smaller size first")) } else { Ok(least..=most) }
}

fn parse_size(text: &str) -> Result<usize, String> {
    let len = size_of(text).and_then(|len| usize::try_from(len).ok());
    len.filter(|len| *len <= BENCH_LEN_MAX)
        .ok_or_else(|| "write it as 1KiB, 8MiB or a number of bytes, at most 1GiB".to_owned())
}

fn parse_seconds(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number| (0.0..=NUMBER_MAX).contains(number));
    number.ok_or_else(|| "write a number such as 10 or 0.5".to_owned())
}

fn parse_positive(text: &str) -> Result<f64, String> {
    parse_seconds(text)
        .and_then(|number| if number > 0.0 { Ok(number) } else { Err("it must be greater than 0".to_owned()) })
}

/// Every client holds its object in memory.
const BENCH_LEN_MAX: usize = 1 << 30;
/// Seconds, or requests a second: above this it is a slip of the hand.
const NUMBER_MAX: f64 = 1e7;

/// `entangle bench …`
#[derive(Subcommand, Debug)]
pub(crate) enum BenchCommand {
    /// Race conditional writes on one key, and check that exactly one wins each time
    Race(RaceArgs),
}

/// `entangle bench race`
#[derive(Args, Debug)]
pub(crate) struct RaceArgs {
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
    /// Another node of the same store; may be repeated. Contenders are spread over the nodes
    #[arg(long, value_name = "URL")]
    pub(crate) also: Vec<String>,
    /// Total number of races
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub(crate) rounds: u64,
    /// Clients per race
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u16).range(2..=256))]
    pub(crate) contenders: u16,
    /// Concurrent races, each on its own key
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) lanes: u16,
    /// Operations from which each client picks at random
    #[arg(long, value_enum, value_delimiter = ',', default_value = "put,multipart,copy,delete")]
    pub(crate) ops: Vec<RaceOp>,
    /// Enable versioning on the bucket, and count the versions afterwards
    #[arg(long)]
    pub(crate) versioned: bool,
    /// Percentage of clients that disconnect at a random moment
    #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=90))]
    pub(crate) lose: u8,
    /// Bucket; created if missing. The objects are left in it
    #[arg(long, value_name = "NAME", default_value = "entangle-race", value_parser = bucket_path::parse_name)]
    pub(crate) bucket: String,
    /// Random seed [default: from the clock]
    #[arg(long, value_name = "N")]
    pub(crate) seed: Option<u64>,
}

/// How a client in a race writes.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RaceOp {
    /// PutObject
    Put,
    /// CompleteMultipartUpload
    Multipart,
    /// CopyObject
    Copy,
    /// DeleteObject, if the object exists
    Delete,
}
