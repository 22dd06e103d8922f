//! Several groups in one store: the token of a resource's first member, and the locations.

use std::io::Write as _;

use api::cluster::{TokenRequest, TokenRole};
use api::groups::{self, NewGroup, NewLocation};
use client::{Client, Options};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::runtime::events::EventType;
use serde_json::{Value, json};

use super::perform::TICKET_DAYS;
use super::site::{SHORT, Site};
use crate::crd::Location;
use crate::error::Error;
use crate::kubernetes::secret_text;

/// The keys of an invitation, beside the access key.
const TOKEN: &str = "token";
const GROUP: &str = "group";
const ENDPOINT: &str = "endpoint";
const CA: &str = "ca.crt";

/// Adds to an invitation the group that its token is for, and how its holder reaches the store to add another group.
pub async fn complete_invitation(site: &Site<'_>, data: &mut Value) -> Result<(), Error> {
    let spec = &site.cluster.spec;
    data[ENDPOINT] = json!(site.endpoint());
    if let Some(group) = &spec.group {
        data[GROUP] = json!(group);
    }
    if let Some(name) = &spec.tls_secret
        && let Ok(ca) = secret_text(&site.namespace.secret(name).await?, CA)
    {
        data[CA] = json!(ca);
    }
    Ok(())
}

/// The token with which the first local member joins. If the resource names another group than the invitation, that group is added.
pub async fn first_token(site: &Site<'_>, invitation: &Secret) -> Result<Value, Error> {
    let spec = &site.cluster.spec;
    let name = match (&spec.group, secret_text(invitation, GROUP).ok()) {
        (wanted, invited) if *wanted == invited => return Ok(json!(secret_text(invitation, TOKEN)?)),
        (Some(name), _) if spec.wants_arbiters() => return Err(Error::ArbiterFirst(name.clone())),
        (Some(name), _) => name.clone(),
        (None, invited) => {
            return Err(Error::OtherGroup { secret: invitation.name_any(), group: invited.unwrap_or_default() });
        }
    };
    let client = connect(site, invitation)?;
    let request = NewGroup { name, regions: spec.regions.clone(), members: Some(spec.members) };
    let group = client.api().add_group(&request).await?.id;
    let request = TokenRequest { role: TokenRole::Member, days: TICKET_DAYS, address: None, group: Some(group) };
    let token = client.api().issue_token(&request).await?;
    Ok(json!(token.token))
}

/// Adds and changes locations, and never removes one.
pub async fn apply_locations(site: &Site<'_>) -> Result<(), Error> {
    let Some(wanted) = &site.cluster.spec.locations else { return Ok(()) };
    let client = site.connect_any(None, SHORT).await?;
    let known = client.api().locations().await?.into_inner().locations;
    for request in wanted.iter().filter_map(|location| change_for(location, &known)) {
        client.api().add_location(&request).await?;
        let note = format!("Set the location {}", request.name);
        site.context.event(site.cluster, EventType::Normal, "Configuring", &note).await;
    }
    Ok(())
}

/// The request that makes a location as specified; `None` if it already is.
fn change_for(wanted: &Location, known: &[groups::Location]) -> Option<NewLocation> {
    // The resource's schema limits it to 64.
    let shards = u16::try_from(wanted.shards.unwrap_or(1)).unwrap_or(u16::MAX);
    let is_current = |found: &groups::Location| {
        (&found.name, found.shards, found.strict, found.default)
            == (&wanted.name, shards, wanted.strict, wanted.default)
            && found.groups.iter().all(|group| wanted.groups.contains(&group.name))
            && wanted.groups.iter().all(|name| found.groups.iter().any(|group| group.name == *name))
    };
    (!known.iter().any(is_current)).then(|| NewLocation {
        name: wanted.name.clone(),
        groups: wanted.groups.clone(),
        shards: Some(shards),
        strict: wanted.strict,
        default: wanted.default,
        replace: true,
    })
}

/// A connection to the store that has issued an invitation.
pub fn connect(site: &Site<'_>, invitation: &Secret) -> Result<Client, Error> {
    let mut options = Options::new(secret_text(invitation, ENDPOINT)?.parse()?);
    (options.credentials, options.timeout) = (Some(site.credentials.clone()), SHORT);
    let mut ca_file = None;
    if let Ok(ca) = secret_text(invitation, CA) {
        let file = ca_file.insert(tempfile::NamedTempFile::new()?);
        file.write_all(ca.as_bytes())?;
        options.ca = Some(file.path().to_owned());
    }
    Ok(Client::new(options)?)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::from_value;

    use super::*;

    #[test]
    fn only_a_location_that_differs_is_set() {
        let groups = json!([{ "id": 2, "name": "b" }, { "id": 3, "name": "a" }]);
        let known = json!([{ "name": "eu", "groups": groups, "regions": [], "shards": 1, "strict": false, "default": false, "buckets": 0 }]);
        let known: Vec<api::groups::Location> = from_value(known).unwrap();
        let differs = |wanted: Value| change_for(&from_value(wanted).unwrap(), &known).is_some();
        assert!(!differs(json!({ "name": "eu", "groups": ["a", "b"] })));
        assert!(differs(json!({ "name": "eu", "groups": ["a"] })));
        assert!(differs(json!({ "name": "eu", "groups": ["a", "b"], "shards": 2 })));
        assert!(differs(json!({ "name": "us", "groups": ["a", "b"] })));
    }
}
