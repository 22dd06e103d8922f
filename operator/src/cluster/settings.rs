//! Applies the settings that live in the store itself: vaults, the default placement, the autopilot's mode and strict mode.

use std::time::Duration;

use api::autopilot::SetMode;
use api::storage::{NewVault, Placement, PlacementChange, StorageChange};
use client::Client;
use kube::runtime::events::EventType;

use super::site::Site;
use crate::crd::{ClusterSpec, Vault};
use crate::error::Error;

/// Adding a vault tests it from every member.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Changes only what differs from the specification.
pub async fn apply(site: &Site<'_>) -> Result<(), Error> {
    let spec = &site.cluster.spec;
    let sets_storage = spec.vaults.is_some() || spec.placement.is_some();
    if !sets_storage && spec.autopilot.is_none() && spec.strict.is_none() {
        return Ok(());
    }
    let client = site.connect_any(None, TIMEOUT).await?;
    if let Some(mode) = &spec.autopilot
        && client.api().autopilot().await?.local.mode.as_str() != mode
    {
        client.api().set_autopilot_mode(&SetMode { mode: mode.as_str().into() }).await?;
        note(site, &format!("Set the autopilot's mode to {mode}")).await;
    }
    if sets_storage {
        apply_storage(site, &client).await?;
    }
    if let Some(strict) = spec.strict
        && client.api().strict().await?.strict != strict
    {
        client.api().set_strict(strict).await?;
        note(site, if strict { "Turn strict mode on" } else { "Turn strict mode off" }).await;
    }
    Ok(())
}

async fn apply_storage(site: &Site<'_>, client: &Client) -> Result<(), Error> {
    let storage = client.api().storage().await?.into_inner();
    let known = storage.health.vaults.into_iter();
    let known: Vec<NewVault> = known
        .map(|vault| NewVault { name: vault.name, url: vault.url, region: vault.region, endpoint: vault.endpoint })
        .collect();
    for (change, description) in storage_changes(&site.cluster.spec, &known, &storage.default)? {
        client.api().change_storage(&change).await?;
        note(site, &description).await;
    }
    Ok(())
}

/// The requests that lead from the store's vaults and default placement to the specification, each with a description.
fn storage_changes(
    spec: &ClusterSpec,
    known: &[NewVault],
    default: &Placement,
) -> Result<Vec<(StorageChange, String)>, Error> {
    let vaults = spec.vaults.as_deref().unwrap_or_default();
    let mut changes = Vec::new();
    for Vault { name, url, region, endpoint } in vaults.iter().cloned() {
        let vault = NewVault { name: name.clone(), url, region, endpoint };
        match known.iter().find(|known| known.name == name) {
            None => changes.push((StorageChange::Add(vault), format!("Add the vault {name}"))),
            Some(known) if *known == vault => {}
            Some(_) => return Err(Error::OtherVault(name)),
        }
    }
    if let Some(placement) = spec.placement {
        // The resource's schema limits both to 16.
        let [data, parity] = [placement.data, placement.parity].map(|shards| u8::try_from(shards).unwrap_or(u8::MAX));
        let wanted = Placement { vaults: vaults.iter().map(|vault| vault.name.clone()).collect(), data, parity };
        if wanted != *default {
            let change = PlacementChange {
                vaults: Some(wanted.vaults),
                data: Some(data),
                parity: Some(parity),
                ..PlacementChange::default()
            };
            changes.push((StorageChange::Placement(change), "Set the default placement".to_owned()));
        }
    }
    Ok(changes)
}

async fn note(site: &Site<'_>, note: &str) {
    site.context.event(site.cluster, EventType::Normal, "Configuring", note).await;
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn only_differences_are_requested() {
        let vault = |name, url| json!({ "name": name, "url": url, "region": name, "endpoint": null });
        let vaults = [vault("a", "/mnt/a"), vault("b", "/mnt/b")];
        let spec = json!({ "vaults": vaults, "placement": { "data": 1, "parity": 1 } });
        let spec: ClusterSpec = from_value(spec).unwrap();
        let rule = json!({ "vaults": ["a", "b"], "data": 1, "parity": 1 });
        let requests = |known: &[Value], default: &Value| {
            let known: Vec<NewVault> = from_value(json!(known)).unwrap();
            let changes = storage_changes(&spec, &known, &from_value(default.clone()).unwrap());
            changes.map(|changes| changes.into_iter().map(|(request, _)| request).collect::<Vec<_>>())
        };
        let missing: Vec<StorageChange> = from_value(json!([{ "add": vaults[1] }, { "placement": rule }])).unwrap();
        let members = json!({ "vaults": [], "data": 1, "parity": 0 });
        assert_eq!(requests(&vaults[..1], &members).unwrap(), missing);
        assert!(requests(&vaults, &rule).unwrap().is_empty());
        assert!(matches!(requests(&[vault("a", "/mnt/other")], &rule), Err(Error::OtherVault(_))));
    }
}
