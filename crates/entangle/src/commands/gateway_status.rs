//! The lines about gateways in `entangle status`.

use std::collections::BTreeMap;

use serde_json::json;

use crate::console::{Report, counted, escaped};
use crate::remote::{Remote, is_unknown_route};

/// Adds a line for each token that connected gateways use.
pub(super) async fn add_to_status(remote: &Remote, report: &mut Report) {
    let mut lines = String::new();
    match remote.client.api().gateways().await {
        Ok(listed) => {
            let mut counts = BTreeMap::<_, u64>::new();
            for gateway in &listed.gateways {
                *counts.entry((gateway.data_only, escaped(&gateway.connected.token))).or_default() += 1;
            }
            for ((is_data_only, token), count) in counts {
                let scope = if is_data_only { "is data-only" } else { "allows administration" };
                lines +=
                    &format!("  {} with the token {token}, which {scope}\n", counted(count, "gateway", "gateways"));
            }
            report.json["gateways"] = json!(listed.gateways);
        }
        Err(error) if is_unknown_route(&error) => {
            lines += "  in this release, every gateway token allows administration\n";
        }
        Err(error) => {
            lines += &format!("  the gateways' tokens could not be checked: {}\n", escaped(&error.to_string()));
        }
    }
    report.text = format!("{}\n\n{lines}", report.text.trim_end());
}
