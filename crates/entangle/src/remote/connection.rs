//! Chooses the endpoint, access key, region and CA certificate from flags, the environment, a saved connection, AWS profiles
//! and the settings of this host.

use std::fs::File;
use std::path::{Path, PathBuf};

use client::{Credentials, Endpoint, Options};
use server::credentials::{self, CredentialsError};

use super::aws_file::AwsFile;
use super::profile::{self, Profile};
use super::saved::{Saved, SavedConnections};
use crate::cli::RemoteArgs;
use crate::exit::Failure;
use crate::settings::Environment;
use crate::settings::host::HostSettings;

/// The keys directory of a node that runs with the defaults in the current directory.
pub(crate) const DEFAULT_KEYS: &str = "entangle-data-keys";
/// How to give an access key.
pub(super) const KEY_ADVICE: &str =
    "set ENTANGLE_ACCESS_KEY and ENTANGLE_SECRET_KEY, or name a keys directory with --keys or a profile with --profile";
const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:9000";
const DEFAULT_HTTPS_ENDPOINT: &str = "https://127.0.0.1:9000";

/// Where the endpoint of a connection came from, which decides the advice after a failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Source {
    /// Flags, variables, an AWS profile or the default.
    Given,
    /// `entangle login`, which has also given the key.
    Saved,
    /// The settings of the node on this host.
    Host,
}

/// The settings with which a command connects to a node.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    pub(crate) options: Options,
    /// Where the access key came from; `None` if requests are unsigned.
    pub(crate) origin: Option<String>,
    pub(crate) source: Source,
    /// Why this host's settings or its keys directory could not be used.
    pub(super) unused_host: Option<String>,
    /// Why requests are unsigned although there is an AWS profile.
    unused_profile: Option<String>,
    /// The endpoint of the environment's AWS profile, unless a flag or a variable overrides it.
    selected_endpoint: Option<Endpoint>,
}

impl Connection {
    /// Takes the access key from flags, `ENTANGLE_*`, `AWS_*`, the keys directory, a chosen AWS profile, a saved connection,
    /// the default AWS profile or this host's node, in this order. A member in a cluster file comes before the default profile.
    pub(crate) fn resolve(args: &RemoteArgs, environment: &Environment) -> Result<Self, Failure> {
        Self::resolve_on(args, environment, || HostSettings::find(environment))
    }

    /// For a command that needs no access key. A key in the environment, which may be meant for another store, then has no
    /// bearing on the endpoint. A member's host comes before a saved connection, which may lead to another member or cluster.
    pub(crate) fn without_key(args: &RemoteArgs, environment: &Environment) -> Result<Self, Failure> {
        let (saved, host) = (SavedConnections::read(environment)?, HostSettings::find(environment).ok().flatten());
        let is_open = find_endpoint(args, environment).is_none() && keys_ca(args, environment).is_none();
        let of_host = host.as_ref().and_then(|host| host.endpoint.parse::<Endpoint>().ok());
        let is_member = host.as_ref().is_some_and(|host| host.is_in_cluster_file || host.ca.is_some());
        let (endpoint, source) = match (saved.current().filter(|_| !is_member), of_host) {
            (Some(saved), _) if is_open => (saved.endpoint.clone(), Source::Saved),
            (None, Some(endpoint)) if is_open => (endpoint, Source::Host),
            _ => (endpoint(args, environment)?, Source::Given),
        };
        Ok(Self { source, ..Self::to(endpoint, args, environment).with_known_ca(args, environment, || host) })
    }

    /// An unsigned connection for a login. It trusts the CA of an earlier login to the same endpoint, if there was one.
    pub(crate) fn for_login(endpoint: Endpoint, args: &RemoteArgs, environment: &Environment) -> Self {
        Self::to(endpoint, args, environment).with_known_ca(args, environment, || None)
    }

    /// A connection with exactly these settings.
    pub(crate) fn given(options: Options, origin: Option<String>) -> Self {
        Self {
            options,
            origin,
            source: Source::Given,
            unused_host: None,
            unused_profile: None,
            selected_endpoint: None,
        }
    }

    /// Without a cluster file, the host comes last, and only replaces an unsigned request. A command that has a key keeps the
    /// default endpoint, where a tunnel, a proxy or another node may listen.
    fn resolve_on(
        args: &RemoteArgs,
        environment: &Environment,
        find_host: impl FnOnce() -> anyhow::Result<Option<HostSettings>>,
    ) -> Result<Self, Failure> {
        let connection = Self::without_host(args, environment)?;
        if connection.origin.is_some() || chooses_profile(args, environment) {
            // Reading a cluster file may look up names, so it is left out where it cannot matter.
            let host = if connection.source == Source::Saved { None } else { find_host().ok().flatten() };
            let connection = match host.as_ref().filter(|host| host.is_in_cluster_file) {
                Some(host) => connection.on_member(host, args, environment)?,
                None => connection,
            };
            return Ok(connection.with_known_ca(args, environment, || host));
        }
        Ok(match find_host() {
            Ok(Some(host)) => connection.with_host(host, args, environment),
            Ok(None) => connection,
            Err(error) => Self { unused_host: Some(Failure::of(&error).sentence), ..connection },
        })
    }

    /// Adapts a connection that has a key to the host of a member in a cluster file.
    fn on_member(mut self, host: &HostSettings, args: &RemoteArgs, environment: &Environment) -> Result<Self, Failure> {
        // The default profile may be that of an application, or of the store for backups.
        if !chooses_profile(args, environment) {
            let unsigned = Some(Self::without_profile(args, environment)?).filter(|found| found.origin.is_none());
            let of_host = unsigned.map(|unsigned| unsigned.with_host(host.clone(), args, environment));
            if let Some(of_host) = of_host.filter(|of_host| of_host.origin.is_some()) {
                return Ok(of_host);
            }
        }
        // Plain HTTP cannot work on the default port if the member serves HTTPS there.
        if let Ok(own) = host.endpoint.parse::<Endpoint>()
            && own.is_https()
            && own.port() == self.options.endpoint.port()
            && find_endpoint(args, environment).is_none()
            && self.options.endpoint.to_string() == DEFAULT_ENDPOINT
        {
            self.options.endpoint = own;
        }
        Ok(self)
    }

    fn without_host(args: &RemoteArgs, environment: &Environment) -> Result<Self, Failure> {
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

    /// Like [`Connection::resolve`], but takes no setting from an AWS file or from this host's node.
    pub(super) fn without_profile(args: &RemoteArgs, environment: &Environment) -> Result<Self, Failure> {
        let endpoint = endpoint(args, environment)?;
        let found = if args.profile.is_some() { None } else { find_credentials(args, environment)? };
        let (credentials, origin) = found.unzip();
        let mut options = Options { credentials, ca: find_ca(args, environment), ..Options::new(endpoint) };
        if let Some(region) = find_region(environment) {
            region.clone_into(&mut options.region);
        }
        let has_endpoint = find_endpoint(args, environment).is_some();
        if origin.is_none() && environment.get("ENTANGLE_KEYS").is_none() && !chooses_profile(args, environment) {
            let saved = SavedConnections::read(environment)?;
            if let Some(saved) = if has_endpoint { saved.get(&options.endpoint) } else { saved.current() } {
                return Ok(Self::of_saved(saved, options, chosen_ca(args, environment)));
            }
        }
        let is_overridden = args.profile.is_some() || has_endpoint;
        let selected_endpoint = if is_overridden { None } else { profile::selected_endpoint(environment)? };
        Ok(Self { selected_endpoint, ..Self::given(options, origin) })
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
        let profile = self.unused_profile.as_ref().map(|reason| format!(" (no AWS profile was used: {reason})"));
        let (profile, host) = (profile.unwrap_or_default(), self.host_note());
        format!("run `entangle login {}`, or {KEY_ADVICE}{profile}{host}", self.options.endpoint)
    }

    /// Why the settings of this host were passed over, in parentheses; empty if they were not.
    pub(super) fn host_note(&self) -> String {
        let note = self.unused_host.as_ref().map(|reason| format!(" (this host's node gives no key: {reason})"));
        note.unwrap_or_default()
    }

    fn to(endpoint: Endpoint, args: &RemoteArgs, environment: &Environment) -> Self {
        Self::given(Options { ca: find_ca(args, environment), ..Options::new(endpoint) }, None)
    }

    /// Prefers a CA that is known for this very endpoint to `AWS_CA_BUNDLE` and a profile's `ca_bundle`, which may be meant for
    /// other services.
    fn with_known_ca(
        mut self,
        args: &RemoteArgs,
        environment: &Environment,
        find_host: impl FnOnce() -> Option<HostSettings>,
    ) -> Self {
        let endpoint = &self.options.endpoint;
        if !endpoint.is_https() || self.source == Source::Saved || chosen_ca(args, environment).is_some() {
            return self;
        }
        let key_file = credentials::path_in(keys_directory(args, environment)).display().to_string();
        let is_of_keys = self.origin == Some(key_file)
            || (find_endpoint(args, environment).is_none() && endpoint.to_string() == DEFAULT_HTTPS_ENDPOINT);
        // Another endpoint may be a load balancer with a certificate of its own.
        let of_keys = keys_ca(args, environment).filter(|_| is_of_keys && endpoint.is_loopback());
        let is_own = |host: &HostSettings| {
            host.endpoint.parse::<Endpoint>().is_ok_and(|own| profile::is_same_server(&own, endpoint))
        };
        let known = of_keys
            .or_else(|| find_host().filter(is_own)?.ca.filter(|path| File::open(path).is_ok()))
            .or_else(|| SavedConnections::read(environment).ok()?.get(endpoint)?.ca.clone());
        self.options.ca = known.or(self.options.ca);
        self
    }

    /// The only place that takes a saved key, and it takes the saved endpoint with it.
    fn of_saved(saved: &Saved, options: Options, chosen_ca: Option<PathBuf>) -> Self {
        let options = Options {
            endpoint: saved.endpoint.clone(),
            credentials: Some(saved.credentials.clone()),
            ca: chosen_ca.or_else(|| saved.ca.clone()).or(options.ca),
            ..options
        };
        Self { source: Source::Saved, ..Self::given(options, Some("the saved connection".to_owned())) }
    }

    /// A user who may not read the keys directory can still read a public ledger, so that is no failure.
    fn with_host(self, host: HostSettings, args: &RemoteArgs, environment: &Environment) -> Self {
        let has_endpoint = find_endpoint(args, environment).is_some();
        let endpoint = match host.endpoint.parse::<Endpoint>() {
            Ok(endpoint) => endpoint,
            Err(error) => return Self { unused_host: Some(error.to_string()), ..self },
        };
        if has_endpoint && !profile::is_same_server(&endpoint, &self.options.endpoint) {
            return self;
        }
        let mut connection = Self { source: Source::Host, ..self };
        if !has_endpoint {
            connection.options.endpoint = endpoint;
        }
        connection.options.ca = chosen_ca(args, environment).or(host.ca).or(connection.options.ca);
        let path = credentials::path_in(&host.keys);
        match credentials::read(&path) {
            Ok(Some(key)) => {
                (connection.options.credentials, connection.origin) = (Some(key), Some(path.display().to_string()));
            }
            Ok(None) => connection.unused_host = Some(format!("{} does not exist", path.display())),
            Err(CredentialsError::Read(_, error)) => {
                connection.unused_host = Some(format!("{}: {error}; run this command as root", path.display()));
            }
            Err(error) => connection.unused_host = Some(error.to_string()),
        }
        connection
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
        Ok(Self { selected_endpoint: self.selected_endpoint.clone(), ..Self::given(options, Some(profile.origin)) })
    }
}

/// Whether a flag or a variable selects an AWS profile, by its name or by its file.
fn chooses_profile(args: &RemoteArgs, environment: &Environment) -> bool {
    let has_file =
        ["AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"].iter().any(|name| environment.path(name).is_some());
    args.profile.is_some() || environment.get("AWS_PROFILE").is_some() || has_file
}

/// The flag or variable that gives the endpoint, and its value.
fn find_endpoint<'a>(args: &'a RemoteArgs, environment: &'a Environment) -> Option<(&'static str, &'a str)> {
    let flag = args.endpoint.as_deref().map(|text| ("--endpoint", text));
    flag.or_else(|| environment.first(&["ENTANGLE_ENDPOINT", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]))
}

/// The given endpoint, or else the default port, with HTTPS if the node of the keys directory uses the private CA.
fn endpoint(args: &RemoteArgs, environment: &Environment) -> Result<Endpoint, Failure> {
    let default = if keys_ca(args, environment).is_some() { DEFAULT_HTTPS_ENDPOINT } else { DEFAULT_ENDPOINT };
    let (source, text) = find_endpoint(args, environment).unwrap_or(("the default", default));
    text.parse().map_err(|error| Failure::usage(format!("{source}: {error}")))
}

fn find_ca(args: &RemoteArgs, environment: &Environment) -> Option<PathBuf> {
    chosen_ca(args, environment).or_else(|| environment.get("AWS_CA_BUNDLE").map(PathBuf::from))
}

/// The CA certificate that was named for this program, and so comes before all others.
pub(super) fn chosen_ca(args: &RemoteArgs, environment: &Environment) -> Option<PathBuf> {
    args.ca.clone().or_else(|| environment.get("ENTANGLE_CA").map(PathBuf::from))
}

/// The certificate of the private CA in the keys directory, if its node uses that CA.
pub(super) fn keys_ca(args: &RemoteArgs, environment: &Environment) -> Option<PathBuf> {
    Some(keys_directory(args, environment).join(frontend::CA_FILE)).filter(|path| path.is_file())
}

fn keys_directory<'a>(args: &'a RemoteArgs, environment: &'a Environment) -> &'a Path {
    args.keys.as_deref().unwrap_or_else(|| Path::new(environment.get("ENTANGLE_KEYS").unwrap_or(DEFAULT_KEYS)))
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
    let path = credentials::path_in(keys_directory(args, environment));
    Ok(credentials::read(&path)?.map(|read| (read, path.display().to_string())))
}

#[cfg(test)]
mod tests;
