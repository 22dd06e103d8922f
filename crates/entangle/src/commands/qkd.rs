//! `entangle mesh qkd`: the cluster's policies for quantum key distribution.

use api::mesh::{QkdPolicies, QkdPolicy, QkdRule, QkdState, SetQkdPolicy};

use super::mesh::{Matrix, link};
use crate::cli::MeshQkdArgs;
use crate::console::Report;
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;

pub(super) async fn run(args: &MeshQkdArgs, environment: &Environment) -> anyhow::Result<Report> {
    let remote = Remote::open(&args.remote, environment)?;
    let status = remote.request(|api| api.status()).await?;
    let matrix = Matrix::of(&status)?;
    let mut policies = remote.request(|api| api.qkd_policies()).await?;
    if let Some(policy) = args.policy.as_deref().map(QkdPolicy::from) {
        let ends = match &args.link[..] {
            [] => None,
            [a, b] => Some([matrix.find(a)?.replica, matrix.find(b)?.replica]),
            _ => return Err(Failure::usage("--link takes two nodes").into()),
        };
        let is_required_by_default =
            policies.policies.iter().any(|rule| rule.link.is_none() && rule.policy == QkdPolicy::Require);
        let requires =
            policy == QkdPolicy::Require || policy == QkdPolicy::Default && ends.is_some() && is_required_by_default;
        if requires && !args.force {
            check_keys(matrix, ends, &policies)?;
        }
        let request = SetQkdPolicy { policy, link: ends.map(|ends| ends.map(|end| end.to_string())) };
        policies = remote.request(|api| api.set_qkd_policy(&request)).await?;
    }
    let text = describe(matrix, &policies);
    Ok(Report::done(policies.into_json(), text))
}

/// Refuses `require` for a link without a key, since blocked links can cost the quorum that could undo the change.
fn check_keys(matrix: Matrix<'_>, ends: Option<[u32; 2]>, policies: &QkdPolicies) -> Result<(), Failure> {
    let is_affected = |a: u32, b: u32| match ends {
        None => !policies.policies.iter().any(|rule| rule.link == Some([a, b]) || rule.link == Some([b, a])),
        Some(ends) => ends.contains(&a) && ends.contains(&b),
    };
    for (from, to) in matrix.nodes().flat_map(|from| matrix.nodes().map(move |to| (from, to))) {
        let has_key = link(from, to).is_some_and(|link| link.qkd == QkdState::Active);
        if from.replica != to.replica && is_affected(from.replica, to.replica) && !has_key {
            return Err(Failure::failed(format!(
                "the link from {} to {} has no real QKD key, and `require` would block it; set `prefer` and wait until \
                 `entangle mesh status` shows `active`, or add --force",
                matrix.name(from.replica),
                matrix.name(to.replica)
            )));
        }
    }
    Ok(())
}

fn describe(matrix: Matrix<'_>, policies: &QkdPolicies) -> String {
    let line = |rule: &QkdRule| match rule.link {
        Some([a, b]) => format!("{} and {}: {}", matrix.name(a), matrix.name(b), rule.policy),
        None => format!("all links: {}", rule.policy),
    };
    let lines: Vec<String> = policies.policies.iter().map(line).collect();
    if lines.is_empty() {
        "The cluster has no QKD policy. Only the nodes' own settings apply.".to_owned()
    } else {
        lines.join("\n")
    }
}
