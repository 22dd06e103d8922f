//! The settings for single sign-on to the console.

use api::Secret;
use frontend::SignOnConfig;

use super::{Layers, Sourced};
use crate::exit::Failure;

/// The console's registration at an OpenID provider.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Client {
    issuer: String,
    id: String,
    secret: Option<Secret>,
    scopes: Vec<String>,
    ca: Option<String>,
}

impl Client {
    pub(super) fn config(&self) -> SignOnConfig {
        let Self { issuer, id, secret, scopes, ca } = self.clone();
        let client_secret = secret.map(|secret| node::Secret::new(secret.0));
        SignOnConfig { issuer, client_id: id, client_secret, scopes, ca }
    }
}

pub(super) fn load(layers: &Layers<'_>) -> Result<Option<Client>, Failure> {
    let keys = ["admin.oidc_issuer", "admin.oidc_client_id", "admin.oidc_secret_file", "admin.oidc_ca"];
    let (issuer, id, secret, ca) = match keys.map(|key| layers.optional(key)) {
        [None, None, None, None] => return Ok(None),
        [Some(issuer), Some(id), secret, ca] => (issuer, id, secret, ca),
        _ => return Err(Failure::usage("single sign-on needs both --admin-oidc-issuer and --admin-oidc-client-id")),
    };
    let scopes = layers.text("admin.oidc_scopes");
    let client = Client {
        issuer: issuer.text,
        id: id.text,
        secret: secret.as_ref().map(read_secret).transpose()?,
        scopes: scopes.split([',', ' ']).filter(|scope| !scope.is_empty()).map(str::to_owned).collect(),
        ca: ca.map(|found| super::read_ca(&found.origin.to_string(), found.text.as_ref())).transpose()?,
    };
    client.config().check().map_err(|reason| Failure::usage(format!("single sign-on: {reason}")))?;
    Ok(Some(client))
}

fn read_secret(file: &Sourced) -> Result<Secret, Failure> {
    let secret = read(file)?;
    if secret.is_empty() || secret.contains('\n') {
        return Err(Failure::usage(format!("{}: the file must hold the secret on one line", file.origin)));
    }
    Ok(Secret(secret))
}

/// The error leaves out the path, in case the secret itself was given.
fn read(file: &Sourced) -> Result<String, Failure> {
    let text = files::read_text(&file.text).map(|text| text.trim().to_owned());
    text.map_err(|error| Failure::usage(format!("{}: the file cannot be read: {error}", file.origin)))
}
