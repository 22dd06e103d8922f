//! `entangle cluster plan`

mod matrix;
mod proposal;
mod text;

use api::plan::{Layout, Plan};

use crate::cli::plan::ClusterPlanArgs;
use crate::console::{Console, Report};
use crate::exit::Failure;
use crate::remote::{Remote, is_unknown_route};
use crate::settings::Environment;

/// The assumed flush time of a disk that does not exist yet.
const FLUSH_US_DEFAULT: u64 = 1000;

pub(super) async fn run(args: &ClusterPlanArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let present = if args.member.is_empty() { fetch(args, environment).await? } else { without_cluster() };
    let plan = compute(present, args)?;
    Ok(Report::done(serde_json::to_value(&plan)?, text::describe(&plan, console.style)))
}

fn compute(mut layout: Layout, args: &ClusterPlanArgs) -> Result<Plan, Failure> {
    proposal::apply(&mut layout, args)?;
    frontend::evaluate_layout(layout).map_err(|error| Failure::usage(error.to_string()))
}

async fn fetch(args: &ClusterPlanArgs, environment: &Environment) -> Result<Layout, Failure> {
    let with_advice = |failure: Failure| {
        Failure::new(failure.exit, format!("{failure}; to plan without a cluster, name each member with --member"))
    };
    let remote = Remote::open(&args.remote, environment).map_err(with_advice)?;
    match remote.client.api().plan().await {
        Ok(plan) => Ok(plan.into_inner().layout),
        Err(error) if is_unknown_route(&error) => Err(with_advice(Failure::failed("the node's release is too old"))),
        Err(error) => Err(with_advice(remote.failure(&error))),
    }
}

fn without_cluster() -> Layout {
    let mut layout = Layout::default();
    (layout.logic, layout.flush_us) = (catalog::LOGIC_VERSION, FLUSH_US_DEFAULT);
    layout.default_copies_max = Some(types::storage::DEFAULT_COPIES_MAX);
    layout
}

#[cfg(test)]
mod tests;
