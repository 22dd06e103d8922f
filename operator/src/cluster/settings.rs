//! Applies the settings that live in the store itself: vaults, the default placement and the autopilot's mode.

use std::time::Duration;

use client::Client;
use kube::runtime::events::EventType;
use serde_json::{Value, json};

use super::site::Site;
use crate::crd::{ClusterSpec, Vault};
use crate::error::Error;

/// Adding a vault tests it from every member.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Changes only what differs from the specification.
pub async fn apply(site: &Site<'_>) -> Result<(), Error> {
    let spec = &site.cluster.spec;
    if spec.vaults.is_none() && spec.autopilot.is_none() {
        return Ok(());
    }
    let client = site.connect_any(None, TIMEOUT).await?;
    if let Some(mode) = &spec.autopilot
        && client.autopilot().await?["local"]["mode"] != *mode
    {
        client.set_autopilot_mode(mode).await?;
        note(site, &format!("Set the autopilot's mode to {mode}")).await;
    }
    if spec.vaults.is_some() {
        apply_storage(site, &client).await?;
    }
    Ok(())
}

async fn apply_storage(site: &Site<'_>, client: &Client) -> Result<(), Error> {
    for (change, description) in storage_changes(&site.cluster.spec, &client.storage().await?)? {
        client.change_storage(&change).await?;
        note(site, &description).await;
    }
    Ok(())
}

/// The requests that lead from the store's `storage` document to the specification, each with a description.
fn storage_changes(spec: &ClusterSpec, storage: &Value) -> Result<Vec<(Value, String)>, Error> {
    let vaults = spec.vaults.as_deref().unwrap_or_default();
    let known = storage["health"]["vaults"].as_array().map_or(&[][..], Vec::as_slice);
    let mut changes = Vec::new();
    for vault in vaults {
        match known.iter().find(|known| known["name"] == vault.name) {
            None => changes.push((json!({ "add": vault }), format!("Add the vault {}", vault.name))),
            Some(known) if is_same(vault, known) => {}
            Some(_) => return Err(Error::OtherVault(vault.name.clone())),
        }
    }
    if let Some(placement) = spec.placement {
        let names: Vec<&str> = vaults.iter().map(|vault| vault.name.as_str()).collect();
        let rule = json!({ "vaults": names, "data": placement.data, "parity": placement.parity });
        if storage["default"] != rule {
            changes.push((json!({ "placement": rule }), "Set the default placement".to_owned()));
        }
    }
    Ok(changes)
}

fn is_same(vault: &Vault, known: &Value) -> bool {
    known["url"] == vault.url && known["region"] == vault.region && known["endpoint"] == json!(vault.endpoint)
}

async fn note(site: &Site<'_>, note: &str) {
    site.context.event(site.cluster, EventType::Normal, "Configuring", note).await;
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn only_differences_are_requested() {
        let vault = |name, url| json!({ "name": name, "url": url, "region": name, "endpoint": null });
        let vaults = [vault("a", "/mnt/a"), vault("b", "/mnt/b")];
        let spec = json!({ "vaults": vaults, "placement": { "data": 1, "parity": 1 } });
        let spec: ClusterSpec = serde_json::from_value(spec).unwrap();
        let rule = json!({ "vaults": ["a", "b"], "data": 1, "parity": 1 });
        let requests = |known: &[Value], default: &Value| {
            let changes = storage_changes(&spec, &json!({ "default": default, "health": { "vaults": known } }));
            changes.map(|changes| changes.into_iter().map(|(request, _)| request).collect::<Vec<_>>())
        };
        let missing = [json!({ "add": vaults[1] }), json!({ "placement": rule })];
        assert_eq!(requests(&vaults[..1], &Value::Null).unwrap(), missing);
        assert!(requests(&vaults, &rule).unwrap().is_empty());
        assert!(matches!(requests(&[vault("a", "/mnt/other")], &rule), Err(Error::OtherVault(_))));
    }
}
