//! `entangle login` and `entangle logout`

mod key;

use client::{Endpoint, Error, Options};
use serde_json::json;

use crate::cli::RemoteArgs;
use crate::cli::login::{LoginArgs, LogoutArgs};
use crate::console::{Console, Report};
use crate::exit::{Exit, Failure};
use crate::remote::saved::{self, SavedConnections};
use crate::remote::{Connection, Remote, Source, is_unknown_route, trust};
use crate::settings::Environment;

pub(super) async fn run_login(args: &LoginArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let endpoint = parse(&args.url)?;
    let names_ca = args.ca.is_some() || args.fingerprint.is_some();
    if names_ca && !endpoint.is_https() {
        return Err(Failure::usage("--ca and --fingerprint need a URL that begins with https://").into());
    }
    // Whatever would keep the connection from being saved comes before the question for the secret.
    saved::directory(environment)?;
    SavedConnections::read(environment)?;
    let flags = RemoteArgs { ca: args.ca.clone(), keys: args.keys.clone(), ..RemoteArgs::default() };
    let known = Connection::for_login(endpoint.clone(), &flags, environment);
    let pinned = Box::pin(trust::pin(&known, args.fingerprint, &flags, console, environment)).await?;
    let ca =
        pinned.as_ref().map(|pinned| pinned.path().to_owned()).or(known.options.ca).filter(|_| endpoint.is_https());
    let (credentials, origin) = key::find(args, environment)?;
    let options = Options { credentials: Some(credentials.clone()), ca: ca.clone(), ..Options::new(endpoint.clone()) };
    check(&Remote::with_options(options, origin.clone())?, &origin).await?;
    // That bundle may be the system's, and a copy of it would go out of date.
    let bundle = environment.get("AWS_CA_BUNDLE").filter(|_| !names_ca && environment.get("ENTANGLE_CA").is_none());
    let ca = ca.filter(|ca| bundle.is_none_or(|bundle| ca.as_os_str() != bundle));
    let file = SavedConnections::save(environment, &endpoint, &credentials, ca.as_deref())?;

    let (id, file) = (credentials.access_key(), file.display().to_string());
    let warnings = warnings(&endpoint, names_ca, environment);
    warnings.iter().for_each(|warning| console.remark(&format!("warning: {warning}")));
    let fingerprint = ca.as_deref().and_then(trust::fingerprint_of_file).map(|fingerprint| fingerprint.to_string());
    let trusted =
        fingerprint.as_ref().map(|fingerprint| format!("\nIt trusts the CA {fingerprint}.")).unwrap_or_default();
    let document = json!({
        "endpoint": endpoint.to_string(),
        "access_key": id,
        "ca_fingerprint": fingerprint,
        "file": file,
        "warnings": warnings,
    });
    let text =
        format!("Logged in to {endpoint} with the access key {id}.\nThe connection is saved in {file}.{trusted}");
    Ok(Report::done(document, text))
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
fn warnings(endpoint: &Endpoint, names_ca: bool, environment: &Environment) -> Vec<String> {
    let mut warnings = Vec::new();
    if !endpoint.is_https() && !endpoint.is_loopback() {
        warnings
            .push(format!("{endpoint} does not use HTTPS, so others on the network can read objects and new secrets"));
    }
    if names_ca && environment.get("ENTANGLE_CA").is_some() {
        warnings.push("ENTANGLE_CA overrides the saved CA; unset it for later commands".to_owned());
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
