//! A client of a node for the commands, and what the node's errors mean to a user.

mod aws_file;
mod connection;
mod member;
mod profile;
mod proxy;
pub(crate) mod saved;
pub(crate) mod trust;

use std::time::Duration;

pub(crate) use api::groups::GroupName;
use api::ledger::RetiredGroup;
use client::{Api, Client, Error, List, Options};
use types::GroupId;
use types::groups::ROOT_NAME;

use self::connection::KEY_ADVICE;
pub(crate) use self::connection::{Connection, DEFAULT_KEYS, Source};
pub(crate) use self::member::node_name;
use crate::cli::RemoteArgs;
use crate::exit::{Exit, Failure};
use crate::settings::Environment;

/// How long most commands wait for a response.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// The error codes with which a node rejects the credentials themselves.
const REJECTED_KEY_CODES: [&str; 4] = ["InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidToken", "ExpiredToken"];
const ROTATION_ADVICE: &str = "If the key was rotated, use its new secret. On a member's host, `entangle keys recover` \
                               replaces an outdated credentials file";

/// A client, and the settings that it was made from.
pub(crate) struct Remote {
    pub(crate) client: Client,
    connection: Box<Connection>,
}

impl Remote {
    /// Takes the settings of [`Connection::resolve`]. Without an access key the requests are unsigned.
    pub(crate) fn open(args: &RemoteArgs, environment: &Environment) -> Result<Self, Failure> {
        Self::open_for(args, environment, DEFAULT_TIMEOUT)
    }

    /// Like [`Remote::open`], with another timeout.
    pub(crate) fn open_for(args: &RemoteArgs, environment: &Environment, timeout: Duration) -> Result<Self, Failure> {
        Self::new(Connection::resolve(args, environment)?, args, timeout)
    }

    /// For commands that can read a public ledger. The environment's AWS profile may be meant for other tools, so the
    /// requests are unsigned if that profile is unusable or the node rejects its key.
    pub(crate) async fn open_public(args: &RemoteArgs, environment: &Environment) -> Result<Self, Failure> {
        let own = Connection::without_profile(args, environment)?;
        if own.origin.is_some() || args.profile.is_some() {
            return Self::open(args, environment);
        }
        let connection =
            Connection::resolve(args, environment).unwrap_or_else(|failure| own.unsigned(failure.sentence));
        let remote = Self::new(connection, args, DEFAULT_TIMEOUT)?;
        let Some(origin) = &remote.connection.origin else { return Ok(remote) };
        // The command's own requests report any other error.
        let probed = remote.client.api().group_names().await;
        if let Err(Error::Refused(refused)) = probed
            && REJECTED_KEY_CODES.contains(&refused.code.as_str())
        {
            let reason = format!("the node rejects the access key of {origin} ({})", refused.code);
            return Self::new(remote.connection.as_ref().clone().unsigned(reason), args, DEFAULT_TIMEOUT);
        }
        Ok(remote)
    }

    /// A client with exactly these settings. `origin` says where their access key came from.
    pub(crate) fn with_options(options: Options, origin: String) -> Result<Self, Failure> {
        Self::new(Connection::given(options, Some(origin)), &RemoteArgs::default(), DEFAULT_TIMEOUT)
    }

    /// A client of a connection that is already resolved.
    pub(crate) fn of(connection: Connection) -> Result<Self, Failure> {
        Self::new(connection, &RemoteArgs::default(), DEFAULT_TIMEOUT)
    }

    fn new(connection: Connection, args: &RemoteArgs, timeout: Duration) -> Result<Self, Failure> {
        connection.check_endpoint()?;
        let client = Client::new(Options { timeout, ..connection.options.clone() }).map_err(|error| {
            let first = match connection.source {
                Source::Host => "run this command as root once this host's node has started, or ",
                Source::Given | Source::Saved => "",
            };
            Failure::failed(format!("{error}; {first}name a PEM file with the certificate of the node in --ca"))
        })?;
        let chosen = args.group.as_deref().map(|group| client.for_group(group)).transpose();
        let chosen =
            chosen.map_err(|_| Failure::usage("--group takes a name or a number from `entangle group list`"))?;
        Ok(Self { client: chosen.unwrap_or(client), connection: Box::new(connection) })
    }

    /// The settings that the client was made from.
    pub(crate) fn connection(&self) -> &Connection {
        &self.connection
    }

    /// The same connection, with native requests going to one group.
    pub(crate) fn for_group(&self, id: u32) -> Result<Self, Failure> {
        let client = self.client.for_group(&id.to_string()).map_err(|error| self.failure(&error))?;
        Ok(Self { client, connection: self.connection.clone() })
    }

    /// The same settings, with native requests going to the node that receives them, whatever `--group` says.
    pub(crate) fn without_group(&self, timeout: Duration) -> Result<Self, Failure> {
        Self::new(self.connection.as_ref().clone(), &RemoteArgs::default(), timeout)
    }

    /// The groups that a command for the whole cluster visits: the chosen one, or else all that have a node, by number.
    pub(crate) async fn groups(&self) -> Result<Vec<GroupName>, Failure> {
        match self.client.group() {
            Some(chosen) => Ok(vec![self.group_named(chosen).await?]),
            None => Ok(self.group_names().await?.0),
        }
    }

    /// Like [`Remote::groups`], with the removed groups whose ledgers are still served.
    pub(crate) async fn ledgers(&self) -> Result<Vec<GroupName>, Failure> {
        let mut retired = self.retired().await?.into_iter().map(|retired| retired.group);
        match (self.client.group(), self.groups().await) {
            (None, groups) => Ok(groups?.into_iter().chain(retired).collect()),
            (Some(text), Err(failure)) if failure.exit == Exit::NotFound => {
                Ok(vec![retired.rfind(|group| group.name == text || text.parse() == Ok(group.id)).ok_or(failure)?])
            }
            (Some(_), groups) => groups,
        }
    }

    /// Those removed groups, with their heirs.
    pub(crate) async fn retired(&self) -> Result<Vec<RetiredGroup>, Failure> {
        match self.client.api().ledger_names().await {
            Err(error) if is_unknown_route(&error) => Ok(Vec::new()),
            names => Ok(names.map_err(|error| self.failure(&error))?.into_inner().retired),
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

    /// Refuses a bucket that is known not to exist. The key need not have a right to it, and its group may be down.
    pub(crate) async fn expect_bucket(&self, name: &str) -> Result<(), Failure> {
        match self.client.list(&List::objects(name).page_len(1)).await {
            Err(Error::Refused(refused)) if refused.code == "NoSuchBucket" => Err(self.refusal(&refused)),
            _ => Ok(()),
        }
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
        self.connection.origin.is_none()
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
            Error::Connect { source, .. } => {
                let advice = match self.connection.source {
                    Source::Given => "start a node with `entangle serve`, or name another one with --endpoint",
                    Source::Saved => {
                        "this is the saved connection; check the cluster, or choose another node with `entangle login URL`"
                    }
                    Source::Host => {
                        "start this host's node with `systemctl start entangle` or `entangle up`, or name another one with --endpoint"
                    }
                };
                let note =
                    if self.connection.source == Source::Given { self.connection.host_note() } else { String::new() };
                Failure::new(Exit::Unavailable, format!("nothing responds at {endpoint} ({source}); {advice}{note}"))
            }
            Error::Tls { source, .. } => {
                let advice = if self.connection.source == Source::Saved {
                    "--ca and ENTANGLE_CA override the saved CA; if the CA has changed, log in again with --fingerprint or --ca, \
                     or first run `entangle logout` if the system trusts the new one"
                } else if self.connection.source == Source::Host && self.connection.options.ca.is_some() {
                    "check `tls` in this host's settings, and --ca and ENTANGLE_CA, which override it"
                } else if self.connection.options.ca.is_some() {
                    "check that --ca names the certificate that signed the node's, and that the host name is in it; `entangle \
                     login URL --fingerprint SHA256` pins a cluster's private CA"
                } else {
                    "name the certificate to trust with --ca, pin a cluster's private CA with `entangle login URL`, or use http:// \
                     if the node does not use TLS"
                };
                Failure::failed(format!("no secure connection to {endpoint} ({}); {advice}", source))
            }
            Error::TimedOut { .. } => {
                Failure::new(Exit::Unavailable, format!("{error}; try again, or see the node's log"))
            }
            Error::Http { .. } => {
                let advice = format!("try again, and check that {endpoint} is the S3 port and whether it speaks HTTPS");
                Failure::new(Exit::Unavailable, format!("{error}; {advice}{}", self.connection.host_note()))
            }
            Error::Refused(refused) => self.refusal(refused),
            _ => Failure::failed(format!("{error}; check that {endpoint} is the S3 port of an Entangle node")),
        }
    }

    fn refusal(&self, refused: &client::Refused) -> Failure {
        if let Some(failure) = proxy::failure(refused, self.client.endpoint()) {
            return failure;
        }
        let asked_by = match &self.connection.origin {
            Some(origin) => format!("the access key of {origin}"),
            None => "a request without an access key".to_owned(),
        };
        let message = crate::console::escaped(refused.message.trim_end_matches('.'));
        match (refused.status, refused.code.as_str()) {
            (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch") if self.connection.source == Source::Saved => {
                Failure::failed(format!(
                    "the node refuses {asked_by}, which has a new secret, or has expired, or was disabled or removed; \
                     run `entangle login {}` again",
                    self.client.endpoint()
                ))
            }
            (_, "InvalidAccessKeyId") => Failure::failed(format!(
                "the node does not know {asked_by}, or it has expired or is disabled; {KEY_ADVICE}"
            )),
            (_, "SignatureDoesNotMatch") => Failure::failed(format!(
                "the node refuses {asked_by}: the secret key is wrong; {KEY_ADVICE}. {ROTATION_ADVICE}"
            )),
            (_, "RequestTimeTooSkewed") => {
                Failure::failed(format!("{message}; correct the clock of this machine or of the node"))
            }
            (401 | 403, _) if self.is_anonymous() => {
                Failure::failed(format!("the node requires an access key; {}", self.connection.missing_key_advice()))
            }
            (403, _) => Failure::failed(format!(
                "the node refuses {asked_by} ({message}); the key may lack the right for this request; to use another \
                 key, {KEY_ADVICE}"
            )),
            (404, code @ ("NoSuchNode" | "NoSuchGroup" | "NoSuchLocation")) => {
                Failure::new(Exit::NotFound, format!("{message} ({code})"))
            }
            (404, code @ "NoSuchRoute") => Failure::new(
                Exit::NotFound,
                format!("the node does not know this request ({code}); it may run an older release than this command"),
            ),
            (404, code @ "NoSuchAccessKey") => {
                Failure::new(Exit::NotFound, format!("there is no such access key ({code}); see `entangle keys list`"))
            }
            (400, code @ "InvalidBucketName") => {
                Failure::failed(format!("{message} ({code}); use 3 to 63 lower-case letters, digits, dots and hyphens"))
            }
            (404, code) => Failure::new(Exit::NotFound, format!("{message} ({code}); check the name and the version")),
            // The message names the remedy. Another attempt at this node would get the same response.
            (503, code @ "NotForwarded") => Failure::new(Exit::Unavailable, format!("{message} ({code})")),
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
