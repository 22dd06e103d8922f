//! `grown`: runs a grown cluster for a script or a person, until its input ends.
#![allow(clippy::print_stdout, reason = "a command line tool")]

use std::path::PathBuf;

use anyhow::{Result, bail};
use chaos::start;
use clap::Parser;
use serde_json::{Value, json};
use testkit::grown::{Cluster, Recipe};

const COMMANDS: &str = "Commands on standard input, each with one line of JSON as its response:
  kill MEMBER              kill a member; they are numbered from 1
  restart MEMBER           start it again
  cut MEMBER               drop all of its packets
  narrow MEMBER BITS       limit its incoming link to so many bits a second
  heal                     undo cut and narrow
  received MEMBER          the bytes that its incoming link has carried
  leave-free MEMBER BYTES  resize its volume, so that this much more fits";

/// Starts a cluster that is no longer new, and prints its addresses as one line of JSON.
#[derive(Parser, Debug)]
#[command(name = "grown", after_help = COMMANDS)]
struct Arguments {
    /// Members of the cluster
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=9))]
    members: u32,
    /// Keep the default settings, and write as much as they need
    #[arg(long)]
    defaults: bool,
    /// The build to run [default: `entangle` beside this program]
    #[arg(long)]
    binary: Option<PathBuf>,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let binary = start::node_binary(arguments.binary.as_deref())?;
    let recipe = if arguments.defaults { Recipe::DEFAULTS } else { Recipe::SCALED };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut cluster = runtime.block_on(Cluster::start(&binary, arguments.members, recipe, &[]))?;
    let describe = |at| json!({ "s3": cluster.endpoint(at), "admin": cluster.admin(at), "data": cluster.data(at) });
    let members = Vec::from_iter((1..=arguments.members).map(describe));
    println!("{}", json!({ "key": Cluster::KEY, "state_bytes": recipe.state_len(), "members": members }));
    for line in std::io::stdin().lines() {
        match obey(&mut cluster, arguments.members, &line?) {
            Ok(result) => println!("{}", json!({ "result": result })),
            Err(error) => println!("{}", json!({ "error": format!("{error:#}") })),
        }
    }
    Ok(())
}

fn obey(cluster: &mut Cluster, members: u32, line: &str) -> Result<Value> {
    let member = |word: &str| match word.parse() {
        Ok(member) if (1..=members).contains(&member) => Ok(member),
        _ => bail!("{word:?} is not a member from 1 to {members}"),
    };
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["kill", at] => cluster.kill(member(at)?)?,
        ["restart", at] => cluster.restart(member(at)?)?,
        ["cut", at] => cluster.network.cut_off(member(at)?),
        ["narrow", at, rate] => cluster.network.narrow(member(at)?, rate.parse()?),
        ["heal"] => cluster.network.heal(),
        ["received", at] => return Ok(cluster.network.received_len(member(at)?).into()),
        ["leave-free", at, len] => cluster.leave_free(member(at)?, len.parse()?),
        _ => bail!("unknown command {line:?}; `grown --help` lists them"),
    }
    Ok(Value::Null)
}
