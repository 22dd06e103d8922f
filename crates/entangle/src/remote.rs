//! How client commands reach a node: endpoint, credentials, trust; and what its refusals mean to a user.

use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) use api::groups::GroupName;
use client::{Api, Client, Credentials, Endpoint, Error, Options};
use server::credentials;
use types::GroupId;
use types::groups::ROOT_NAME;

use crate::cli::RemoteArgs;
use crate::exit::{Exit, Failure};
use crate::settings::Environment;

/// The keys folder of a node that runs with the defaults in this folder.
pub(crate) const DEFAULT_KEYS: &str = "entangle-data-keys";
/// How long most answers are waited for.
const PATIENCE: Duration = Duration::from_secs(60);
const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:9000";

/// A client, and where its credentials came from.
pub(crate) struct Remote {
    pub(crate) client: Client,
    origin: Option<String>,
    ca_given: bool,
}

impl Remote {
    /// Flags, then `ENTANGLE_*`, then `AWS_*`, then the keys folder on this machine. Without any credentials the
    /// requests go unsigned: a public ledger can be read so.
    pub(crate) fn open(args: &RemoteArgs, environment: &Environment) -> Result<Self, Failure> {
        Self::open_for(args, environment, PATIENCE)
    }

    /// The same, for what may take so long.
    pub(crate) fn open_for(args: &RemoteArgs, environment: &Environment, patience: Duration) -> Result<Self, Failure> {
        let (origin, text) = match &args.endpoint {
            Some(text) => ("--endpoint", text.as_str()),
            None => environment
                .first(&["ENTANGLE_ENDPOINT", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"])
                .unwrap_or(("the default", DEFAULT_ENDPOINT)),
        };
        let endpoint: Endpoint = text.parse().map_err(|error| Failure::usage(format!("{origin}: {error}")))?;
        let found = find_credentials(args, environment)?;
        let mut options = Options::new(endpoint);
        options.timeout = patience;
        options.ca = find_ca(args, environment);
        if let Some(region) = find_region(environment) {
            region.clone_into(&mut options.region);
        }
        let ca_given = options.ca.is_some();
        let (credentials, origin) = found.unzip();
        options.credentials = credentials;
        let client = Client::new(options).map_err(|error| {
            Failure::failed(format!("{error}; name a PEM file with the certificate of the node in --ca"))
        })?;
        let chosen = args.group.as_deref().map(|group| client.for_group(group)).transpose();
        let chosen =
            chosen.map_err(|_| Failure::usage("--group takes a name or a number from `entangle group list`"))?;
        Ok(Self { client: chosen.unwrap_or(client), origin, ca_given })
    }

    /// The same connection, with native requests going to one group.
    pub(crate) fn for_group(&self, id: u32) -> Result<Self, Failure> {
        let client = self.client.for_group(&id.to_string()).map_err(|error| self.failure(&error))?;
        Ok(Self { client, origin: self.origin.clone(), ca_given: self.ca_given })
    }

    /// The same connection, for requests that depend on each other. A node may pass each to another member of the chosen group.
    pub(crate) async fn at_one_member(&self) -> Self {
        let mut client = self.client.clone();
        // A key or a gateway that is refused the status may still be allowed the requests themselves.
        if client.group().is_some()
            && self.group_names().await.is_ok_and(|(started, _)| started.len() > 1)
            && let Ok(status) = self.client.api().status().await
        {
            client = client.for_member(status.group, status.replica);
        }
        Self { client, origin: self.origin.clone(), ca_given: self.ca_given }
    }

    /// The groups that a command for the whole cluster visits: the chosen one, or else all that have a node, by number.
    pub(crate) async fn groups(&self) -> Result<Vec<GroupName>, Failure> {
        match self.client.group() {
            Some(chosen) => Ok(vec![self.group_named(chosen).await?]),
            None => Ok(self.group_names().await?.0),
        }
    }

    /// Like [`Remote::groups`], but only the groups that hold a bucket.
    pub(crate) async fn groups_of(&self, bucket: &str) -> Result<Vec<GroupName>, Failure> {
        if self.client.group().is_some() {
            return self.groups().await;
        }
        match self.client.api().bucket_groups(bucket).await {
            Err(error) if is_unknown_route(&error) => Ok(vec![root()]),
            found => Ok(found.map_err(|error| self.failure(&error))?.into_inner().groups),
        }
    }

    /// The group with this name or number, even if it has no node yet.
    pub(crate) async fn group_named(&self, text: &str) -> Result<GroupName, Failure> {
        let (started, waiting) = self.group_names().await?;
        let found = started.into_iter().chain(waiting).find(|group| group.name == text || text.parse() == Ok(group.id));
        found.ok_or_else(|| {
            Failure::new(Exit::NotFound, format!("the cluster has no group {text:?}; `entangle group list` shows them"))
        })
    }

    /// Refuses a name that is not a location. A cluster without locations accepts every `LocationConstraint`, and ignores it.
    pub(crate) async fn expect_location(&self, name: &str) -> Result<(), Failure> {
        let locations = match self.client.api().group_names().await {
            Err(error) if is_unknown_route(&error) => Vec::new(),
            names => names.map_err(|error| self.failure(&error))?.into_inner().locations,
        };
        if locations.iter().any(|location| location == name) {
            return Ok(());
        }
        let sentence = format!("the cluster has no location {name:?}; `entangle location list` shows them");
        Err(Failure::new(Exit::NotFound, sentence))
    }

    /// The groups that have a node, and those that wait for their first.
    async fn group_names(&self) -> Result<(Vec<GroupName>, Vec<GroupName>), Failure> {
        match self.client.api().group_names().await.map(client::Parsed::into_inner) {
            Ok(names) => Ok((names.groups, names.waiting)),
            Err(error) if is_unknown_route(&error) => Ok((vec![root()], Vec::new())),
            Err(error) => Err(self.failure(&error)),
        }
    }

    /// Whether the requests go unsigned.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.origin.is_none()
    }

    /// Calls a typed route, as in `remote.request(|api| api.status())`, and explains an error to the user.
    pub(crate) async fn request<'a, T, F>(&'a self, call: impl FnOnce(Api<'a>) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Error>>,
    {
        call(self.client.api()).await.map_err(|error| self.failure(&error))
    }

    /// What an error means to the user, and what to do.
    pub(crate) fn failure(&self, error: &Error) -> Failure {
        let endpoint = self.client.endpoint();
        match error {
            Error::Connect { source, .. } => Failure::new(
                Exit::Unavailable,
                format!(
                    "nothing responds at {endpoint} ({}); start a node with `entangle serve`, or name another one \
                     with --endpoint",
                    source
                ),
            ),
            Error::Tls { source, .. } => {
                let advice = if self.ca_given {
                    "check that --ca names the certificate that signed the node's, and that the host name is in it"
                } else {
                    "name the certificate to trust with --ca, or use http:// if the node does not use TLS"
                };
                Failure::failed(format!("no secure connection to {endpoint} ({}); {advice}", source))
            }
            Error::TimedOut { .. } => {
                Failure::new(Exit::Unavailable, format!("{error}; try again, or see the node's log"))
            }
            Error::Http { .. } => Failure::new(
                Exit::Unavailable,
                format!("{error}; try again, and check that {endpoint} is the S3 port and whether it speaks HTTPS"),
            ),
            Error::Refused(refused) => self.refusal(refused),
            _ => Failure::failed(format!("{error}; check that {endpoint} is the S3 port of an Entangle node")),
        }
    }

    fn refusal(&self, refused: &client::Refused) -> Failure {
        let asked_by = match (&self.origin, self.client.endpoint()) {
            (Some(origin), _) => format!("the access key of {origin}"),
            (None, _) => "a request without an access key".to_owned(),
        };
        let advice = "set ENTANGLE_ACCESS_KEY and ENTANGLE_SECRET_KEY, or name the keys directory with --keys";
        let message = crate::console::escaped(refused.message.trim_end_matches('.'));
        match (refused.status, refused.code.as_str()) {
            (_, "InvalidAccessKeyId") => Failure::failed(format!(
                "the node does not know {asked_by}, or it has expired or is disabled; {advice}"
            )),
            (_, "SignatureDoesNotMatch") => {
                Failure::failed(format!("the node refuses {asked_by}: the secret key is wrong; {advice}"))
            }
            (_, "RequestTimeTooSkewed") => {
                Failure::failed(format!("{message}; correct the clock of this machine or of the node"))
            }
            (401 | 403, _) if self.origin.is_none() => {
                Failure::failed(format!("the node requires an access key; {advice}"))
            }
            (403, _) => Failure::failed(format!(
                "the node refuses {asked_by} ({message}); the key may lack the right for this request; to use another \
                 key, {advice}"
            )),
            (404, code @ ("NoSuchNode" | "NoSuchGroup" | "NoSuchLocation")) => {
                Failure::new(Exit::NotFound, format!("{message} ({code})"))
            }
            (404, code) => Failure::new(Exit::NotFound, format!("{message} ({code}); check the name and the version")),
            (429 | 503, code) => Failure::new(Exit::Unavailable, format!("{message} ({code}); try again in a moment")),
            (_, code) => Failure::failed(format!("the node refuses: {message} ({code})")),
        }
    }
}

/// For a command that creates buckets. It would ignore `--group`, and put them in the default location.
pub(crate) fn refuse_group(args: &RemoteArgs) -> Result<(), Failure> {
    match args.group {
        Some(_) => Err(Failure::usage("--group does not choose where a bucket goes; use --location")),
        None => Ok(()),
    }
}

fn root() -> GroupName {
    GroupName { id: GroupId::ROOT.0, name: ROOT_NAME.to_owned() }
}

/// Whether the node's release lacks the route. Such a node belongs to a cluster of one group.
pub(crate) fn is_unknown_route(error: &Error) -> bool {
    matches!(error, Error::Refused(refused) if refused.code == "NoSuchRoute")
}

/// Where the certificates are that are trusted, if not those of the system.
pub(crate) fn find_ca(args: &RemoteArgs, environment: &Environment) -> Option<PathBuf> {
    let variable = || environment.first(&["ENTANGLE_CA", "AWS_CA_BUNDLE"]).map(|(_, path)| PathBuf::from(path));
    args.ca.clone().or_else(variable)
}

/// The region that signatures name, if not the usual one.
pub(crate) fn find_region(environment: &Environment) -> Option<&str> {
    environment.first(&["ENTANGLE_REGION", "AWS_REGION", "AWS_DEFAULT_REGION"]).map(|(_, region)| region)
}

/// The access key to sign with, and where it came from.
pub(crate) fn find_credentials(
    args: &RemoteArgs,
    environment: &Environment,
) -> Result<Option<(Credentials, String)>, Failure> {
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
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn environment(variables: &[(&str, &str)]) -> Environment {
        Environment::new(variables.iter().map(|(name, value)| (name.into(), value.into()))).unwrap()
    }

    #[test]
    fn flags_over_entangle_over_aws_over_the_keys_folder() {
        let folder = tempfile::tempdir().unwrap();
        let keys = folder.path().display().to_string();
        credentials::write(&credentials::path_in(folder.path()), &Credentials::new("of-the-folder", "secret-folder"))
            .unwrap();
        let aws = [("AWS_ACCESS_KEY_ID", "of-aws"), ("AWS_SECRET_ACCESS_KEY", "s"), ("ENTANGLE_KEYS", &keys)];
        let ours = [("ENTANGLE_ACCESS_KEY", "of-entangle"), ("ENTANGLE_SECRET_KEY", "s")];
        let both: Vec<_> = aws.into_iter().chain(ours).collect();
        let flags =
            RemoteArgs { access_key: Some("of-flags".into()), secret_key: Some("s".into()), ..RemoteArgs::default() };
        let named = RemoteArgs { keys: Some(folder.path().to_owned()), ..RemoteArgs::default() };
        for (args, variables, expected) in [
            (&flags, &both[..], "of-flags"),
            (&named, &both[..], "of-the-folder"),
            (&RemoteArgs::default(), &both[..], "of-entangle"),
            (&RemoteArgs::default(), &aws[..], "of-aws"),
            (&RemoteArgs::default(), &aws[2..], "of-the-folder"),
        ] {
            let (found, _) = find_credentials(args, &environment(variables)).unwrap().unwrap();
            assert_eq!(found.access_key(), expected);
        }
    }

    #[test]
    fn half_a_pair_is_refused() {
        let half = environment(&[("AWS_ACCESS_KEY_ID", "x")]);
        let refused = find_credentials(&RemoteArgs::default(), &half).unwrap_err();
        assert!(refused.sentence.contains("AWS_SECRET_ACCESS_KEY is not; set both"), "{refused}");
    }

    #[test]
    fn a_bad_endpoint_names_its_origin() {
        let found = environment(&[("AWS_ENDPOINT_URL", "localhost:9000")]);
        let refused = Remote::open(&RemoteArgs::default(), &found).err().unwrap();
        assert_eq!(refused.exit, Exit::Usage);
        assert!(refused.sentence.starts_with("AWS_ENDPOINT_URL: \"localhost:9000\" is not an endpoint"), "{refused}");
    }
}
