//! `entangle login` and `entangle logout`

mod key;

use std::path::Path;

use client::{Endpoint, Error, Options};
use serde_json::json;

use crate::cli::RemoteArgs;
use crate::cli::login::{LoginArgs, LogoutArgs};
use crate::console::{Console, Report};
use crate::exit::{Exit, Failure};
use crate::remote::saved::{self, SavedConnections};
use crate::remote::{Connection, Remote, Source, ca_variable, is_unknown_route};
use crate::settings::Environment;

pub(super) async fn run_login(args: &LoginArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let endpoint = parse(&args.url)?;
    if args.ca.is_some() && !endpoint.is_https() {
        return Err(Failure::usage("--ca needs a URL that begins with https://").into());
    }
    // Whatever would keep the connection from being saved comes before the question for the secret.
    saved::directory(environment)?;
    let known = SavedConnections::read(environment)?;
    let known_ca = known.get(&endpoint).and_then(|saved| saved.ca.clone());
    let ca = args.ca.clone().or_else(|| ca_variable(environment)).or(known_ca).filter(|_| endpoint.is_https());
    let (credentials, origin) = key::find(args, environment)?;
    let options = Options { credentials: Some(credentials.clone()), ca: ca.clone(), ..Options::new(endpoint.clone()) };
    check(&Remote::with_options(options, origin.clone())?, &origin).await?;
    let file = SavedConnections::save(environment, &endpoint, &credentials, ca.as_deref())?;

    let (id, file) = (credentials.access_key(), file.display().to_string());
    let warnings = warnings(&endpoint, args.ca.as_deref(), environment);
    warnings.iter().for_each(|warning| console.remark(&format!("warning: {warning}")));
    Ok(Report::done(
        json!({ "endpoint": endpoint.to_string(), "access_key": id, "file": file, "warnings": warnings }),
        format!("Logged in to {endpoint} with the access key {id}.\nThe connection is saved in {file}."),
    ))
}

pub(super) fn run_logout(args: &LogoutArgs, environment: &Environment) -> anyhow::Result<Report> {
    let endpoint = args.url.as_deref().map(parse).transpose()?;
    let forgotten = SavedConnections::forget(environment, endpoint.as_ref())?;
    let (endpoint, id) = (forgotten.endpoint.to_string(), forgotten.credentials.access_key());
    let mut text = format!("Forgot the connection to {endpoint}. The cluster still accepts its access key, {id}.");
    // On a member's host, the next command is an administrator's.
    if let Ok(next) = Connection::resolve(&RemoteArgs::default(), environment)
        && let Some(origin) = &next.origin
    {
        text += &format!("\nCommands here now go to {} with the access key of {origin}.", next.options.endpoint);
    }
    Ok(Report::done(json!({ "endpoint": endpoint, "access_key": id }), text))
}

/// The URL is not shown, because it may contain a password.
fn parse(url: &str) -> Result<Endpoint, Failure> {
    url.parse::<Endpoint>().map_err(|error| {
        Failure::usage(format!(
            "the URL cannot be used: {}; write it as https://HOST or https://HOST:PORT",
            error.reason
        ))
    })
}

/// Members and gateways serve this route to every valid key, whatever its rights.
async fn check(remote: &Remote, origin: &str) -> Result<(), Failure> {
    let endpoint = remote.client.endpoint();
    let failure = match remote.client.api().group_names().await {
        Ok(_) => return Ok(()),
        // An older release has verified the signature before it looked for the route.
        Err(error) if is_unknown_route(&error) => return Ok(()),
        Err(Error::Connect { source, .. }) => Failure::new(
            Exit::Unavailable,
            format!("nothing responds at {endpoint} ({source}); check the URL, with the S3 port (9000 by default)"),
        ),
        Err(Error::Refused(refused)) if refused.code == "InvalidAccessKeyId" => Failure::failed(format!(
            "{endpoint} does not know the access key, or it has expired or is disabled; give another with --access-key"
        )),
        Err(Error::Refused(refused)) if refused.code == "SignatureDoesNotMatch" => {
            Failure::failed(format!("{endpoint} knows the access key, but the secret from {origin} is wrong"))
        }
        Err(error) => remote.failure(&error),
    };
    Err(Failure::new(failure.exit, format!("nothing was saved: {failure}")))
}

/// What the user should know about the connection that was just saved.
fn warnings(endpoint: &Endpoint, ca: Option<&Path>, environment: &Environment) -> Vec<String> {
    let mut warnings = Vec::new();
    if !endpoint.is_https() && !endpoint.is_loopback() {
        warnings
            .push(format!("{endpoint} does not use HTTPS, so others on the network can read objects and new secrets"));
    }
    if ca.zip(ca_variable(environment)).is_some_and(|(given, variable)| variable != given) {
        warnings.push("ENTANGLE_CA or AWS_CA_BUNDLE overrides the saved CA; unset it for later commands".to_owned());
    }
    match Connection::resolve(&RemoteArgs::default(), environment) {
        Ok(next) if next.source == Source::Saved && next.options.endpoint == *endpoint => {}
        Ok(next) => warnings.push(format!(
            "variables and ./entangle-data-keys come before a saved connection, so commands here still go to {} with {}; \
             unset the variables, or change the directory",
            next.options.endpoint,
            next.origin.as_ref().map_or("no access key".to_owned(), |origin| format!("the access key of {origin}"))
        )),
        Err(failure) => warnings.push(format!("variables come before a saved connection, and commands here fail: {failure}")),
    }
    warnings
}
