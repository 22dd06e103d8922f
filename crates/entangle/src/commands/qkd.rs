//! `entangle mesh qkd`: the cluster's policies for quantum key distribution.

use serde_json::{Value, json};

use super::mesh::{Matrix, fetch, items};
use crate::cli::MeshQkdArgs;
use crate::console::Report;
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;

pub(super) async fn run(args: &MeshQkdArgs, environment: &Environment) -> anyhow::Result<Report> {
    let (mesh, remote) = (fetch(&args.remote, environment).await?, Remote::open(&args.remote, environment)?);
    let matrix = Matrix(&mesh["topology"]);
    let mut policies = remote.client.qkd_policies().await.map_err(|error| remote.failure(&error))?;
    if let Some(policy) = &args.policy {
        let ends = args.link.iter().map(|node| Ok(&matrix.find(node)?["replica"]));
        let ends = ends.collect::<Result<Vec<&Value>, Failure>>()?;
        let requires = policy == "require"
            || policy == "default"
                && !ends.is_empty()
                && items(&policies["policies"]).any(|rule| rule["link"].is_null() && rule["policy"] == "require");
        if requires && !args.force {
            check_keys(matrix, &ends, &policies)?;
        }
        let link = (!ends.is_empty()).then(|| ends.iter().map(ToString::to_string).collect::<Vec<_>>());
        let request = json!({ "policy": policy, "link": link });
        policies = remote.client.set_qkd_policy(&request).await.map_err(|error| remote.failure(&error))?;
    }
    let text = describe(matrix, &policies);
    Ok(Report::done(policies, text))
}

/// Refuses `require` for a link without a key, since blocked links can cost the quorum that could undo the change.
fn check_keys(matrix: Matrix<'_>, ends: &[&Value], policies: &Value) -> Result<(), Failure> {
    let is_affected = |a: &Value, b: &Value| match ends {
        [] => {
            !items(&policies["policies"]).any(|rule| items(&rule["link"]).eq([a, b]) || items(&rule["link"]).eq([b, a]))
        }
        _ => ends.contains(&a) && ends.contains(&b),
    };
    for (from, to) in matrix.nodes().flat_map(|from| matrix.nodes().map(move |to| (from, &to["replica"]))) {
        let has_key = items(&from["links"]).any(|link| link["replica"] == *to && link["qkd"] == "active");
        if from["replica"] != *to && is_affected(&from["replica"], to) && !has_key {
            return Err(Failure::failed(format!(
                "the link from {} to {} has no real QKD key, and `require` would block it; set `prefer` and wait until \
                 `entangle mesh status` shows `active`, or add --force",
                matrix.name(&from["replica"]),
                matrix.name(to)
            )));
        }
    }
    Ok(())
}

fn describe(matrix: Matrix<'_>, policies: &Value) -> String {
    let line = |rule: &Value| {
        let ends: Vec<String> = items(&rule["link"]).map(|end| matrix.name(end)).collect();
        let scope = if ends.is_empty() { "all links".to_owned() } else { ends.join(" and ") };
        format!("{scope}: {}", rule["policy"].as_str().unwrap_or("?"))
    };
    let lines: Vec<String> = items(&policies["policies"]).map(line).collect();
    if lines.is_empty() {
        "The cluster has no QKD policy. Only the nodes' own settings apply.".to_owned()
    } else {
        lines.join("\n")
    }
}
