//! Chooses the endpoint, access key, region and CA certificate from flags, the environment and AWS profiles.

use std::path::{Path, PathBuf};

use client::{Credentials, Endpoint, Options};
use server::credentials;

use super::aws_file::AwsFile;
use super::profile::{self, Profile};
use crate::cli::RemoteArgs;
use crate::exit::Failure;
use crate::settings::Environment;

/// The keys directory of a node that runs with the defaults in the current directory.
pub(crate) const DEFAULT_KEYS: &str = "entangle-data-keys";
/// How to give an access key.
pub(super) const KEY_ADVICE: &str =
    "set ENTANGLE_ACCESS_KEY and ENTANGLE_SECRET_KEY, or name a keys directory with --keys or a profile with --profile";
const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:9000";

/// The settings with which a command connects to a node.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    pub(crate) options: Options,
    /// Where the access key came from; `None` if requests are unsigned.
    pub(crate) origin: Option<String>,
    /// Why requests are unsigned although there is an AWS profile.
    unused_profile: Option<String>,
    /// The endpoint of the environment's AWS profile, unless a flag or a variable overrides it.
    selected_endpoint: Option<Endpoint>,
}

impl Connection {
    /// Takes the access key from flags, `ENTANGLE_*`, `AWS_*`, the keys directory or an AWS profile, in this order.
    pub(super) fn resolve(args: &RemoteArgs, environment: &Environment) -> Result<Self, Failure> {
        let connection = Self::without_profile(args, environment)?;
        if connection.origin.is_some() {
            return Ok(connection);
        }
        if let Some(keys) = environment.get("ENTANGLE_KEYS").filter(|_| args.profile.is_none()) {
            return Err(Failure::usage(format!(
                "ENTANGLE_KEYS: {} does not exist; correct the variable, or {KEY_ADVICE}",
                credentials::path_in(Path::new(keys)).display()
            )));
        }
        AwsFile::expect_chosen(environment)?;
        let flag = args.profile.as_deref().map(|name| ("--profile", name));
        let named = flag.or_else(|| environment.first(&["AWS_PROFILE"]));
        match (connection.with_profile(named.map(|(_, name)| name), args, environment), named) {
            (Ok(connection), _) => Ok(connection),
            (Err(failure), Some((source, _))) => Err(Failure::usage(format!("{source}: {failure}"))),
            // The default profile may be meant for other tools, so it never makes a command fail.
            (Err(failure), None) => Ok(connection.unsigned(failure.sentence)),
        }
    }

    /// Like [`Connection::resolve`], but takes no setting from an AWS file.
    pub(super) fn without_profile(args: &RemoteArgs, environment: &Environment) -> Result<Self, Failure> {
        let (source, text) = find_endpoint(args, environment).unwrap_or(("the default", DEFAULT_ENDPOINT));
        let endpoint: Endpoint = text.parse().map_err(|error| Failure::usage(format!("{source}: {error}")))?;
        let found = if args.profile.is_some() { None } else { find_credentials(args, environment)? };
        let (credentials, origin) = found.unzip();
        let mut options = Options { credentials, ca: find_ca(args, environment), ..Options::new(endpoint) };
        if let Some(region) = find_region(environment) {
            region.clone_into(&mut options.region);
        }
        let is_overridden = args.profile.is_some() || find_endpoint(args, environment).is_some();
        let selected_endpoint = if is_overridden { None } else { profile::selected_endpoint(environment)? };
        Ok(Self { options, origin, unused_profile: None, selected_endpoint })
    }

    /// Refuses to fall back to the default endpoint while AWS tools in the same environment would use another store.
    pub(super) fn check_endpoint(&self) -> Result<(), Failure> {
        let used = &self.options.endpoint;
        match self.selected_endpoint.as_ref().filter(|selected| !profile::is_same_server(selected, used)) {
            Some(selected) => Err(Failure::usage(format!(
                "the environment selects an AWS profile for {selected}, but this command would go to {used}; choose with \
                 --endpoint or --profile"
            ))),
            None => Ok(()),
        }
    }

    /// Drops the access key of a profile, and records why.
    pub(super) fn unsigned(self, reason: String) -> Self {
        Self {
            options: Options { credentials: None, ..self.options },
            origin: None,
            unused_profile: Some(reason),
            ..self
        }
    }

    /// What to do if the requests are unsigned and need a key.
    pub(crate) fn missing_key_advice(&self) -> String {
        match &self.unused_profile {
            Some(reason) => format!("{KEY_ADVICE} (no AWS profile was used: {reason})"),
            None => KEY_ADVICE.to_owned(),
        }
    }

    fn with_profile(&self, named: Option<&str>, args: &RemoteArgs, environment: &Environment) -> Result<Self, Failure> {
        let Some(profile) = Profile::load(named, environment)? else { return Ok(self.clone()) };
        let mut options = self.options.clone();
        // The default profile must not redirect a command to the store that other tools use.
        if named.is_some() {
            if find_endpoint(args, environment).is_none()
                && let Some(endpoint) = profile.endpoint.clone()
            {
                options.endpoint = endpoint;
            }
            if let Some(region) = find_region(environment).or(profile.setting("region")) {
                region.clone_into(&mut options.region);
            }
            options.ca = find_ca(args, environment).or_else(|| profile.setting("ca_bundle").map(PathBuf::from));
        }
        if args.profile.is_none() {
            profile.check_recipient(&options.endpoint)?;
        }
        options.credentials = Some(profile.credentials);
        Ok(Self {
            options,
            origin: Some(profile.origin),
            unused_profile: None,
            selected_endpoint: self.selected_endpoint.clone(),
        })
    }
}

/// The flag or variable that gives the endpoint, and its value.
fn find_endpoint<'a>(args: &'a RemoteArgs, environment: &'a Environment) -> Option<(&'static str, &'a str)> {
    let flag = args.endpoint.as_deref().map(|text| ("--endpoint", text));
    flag.or_else(|| environment.first(&["ENTANGLE_ENDPOINT", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]))
}

fn find_ca(args: &RemoteArgs, environment: &Environment) -> Option<PathBuf> {
    let variable = || environment.first(&["ENTANGLE_CA", "AWS_CA_BUNDLE"]).map(|(_, path)| PathBuf::from(path));
    args.ca.clone().or_else(variable)
}

fn find_region(environment: &Environment) -> Option<&str> {
    environment.first(&["ENTANGLE_REGION", "AWS_REGION", "AWS_DEFAULT_REGION"]).map(|(_, region)| region)
}

/// The access key of the flags, the variables or the keys directory, and where it came from.
fn find_credentials(args: &RemoteArgs, environment: &Environment) -> Result<Option<(Credentials, String)>, Failure> {
    if let (Some(access_key), Some(secret_key)) = (&args.access_key, &args.secret_key) {
        return Ok(Some((Credentials::new(access_key, secret_key.as_str()), "--access-key".to_owned())));
    }
    if let Some(keys) = &args.keys {
        let path = credentials::path_in(keys);
        let read = credentials::read(&path)?.ok_or_else(|| {
            Failure::usage(format!(
                "{} does not exist; name the keys directory of the node with --keys (a joined node has this file \
                 once it is a member), or leave --keys out and set ENTANGLE_ACCESS_KEY and ENTANGLE_SECRET_KEY",
                path.display()
            ))
        })?;
        return Ok(Some((read, path.display().to_string())));
    }
    for (access, secret) in
        [("ENTANGLE_ACCESS_KEY", "ENTANGLE_SECRET_KEY"), ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")]
    {
        match (environment.get(access), environment.get(secret)) {
            (Some(access_key), Some(secret_key)) => {
                let mut credentials = Credentials::new(access_key, secret_key);
                if let Some(token) = environment.get("AWS_SESSION_TOKEN").filter(|_| access_key.starts_with("ASIA")) {
                    credentials = credentials.with_session_token(token);
                }
                return Ok(Some((credentials, access.to_owned())));
            }
            (None, None) => {}
            (Some(_), None) => return Err(Failure::usage(format!("{access} is set, but {secret} is not; set both"))),
            (None, Some(_)) => return Err(Failure::usage(format!("{secret} is set, but {access} is not; set both"))),
        }
    }
    let path = credentials::path_in(Path::new(environment.get("ENTANGLE_KEYS").unwrap_or(DEFAULT_KEYS)));
    Ok(credentials::read(&path)?.map(|read| (read, path.display().to_string())))
}

#[cfg(test)]
mod tests;
