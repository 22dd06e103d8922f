//! An AWS profile: its access key and settings, and whether the key may be sent to an endpoint.
//!
//! Only keys that are written in the files are used. No program is run, and no metadata service is contacted.

use client::{Credentials, Endpoint};
use files::credentials::SESSION_TOKEN;

use super::aws_file::{AwsFile, Kind, Section};
use crate::exit::Failure;
use crate::settings::Environment;

/// Settings with which AWS tools fetch a key from elsewhere. With `role_arn` they do so even if the profile has a key.
const UNSUPPORTED: [&str; 5] = ["role_arn", "sso_session", "sso_start_url", "credential_process", "login_session"];

/// A profile that has an access key.
pub(super) struct Profile {
    pub(super) credentials: Credentials,
    /// How messages refer to the profile.
    pub(super) origin: String,
    /// Whether the user named the profile, or the file that holds its key.
    is_chosen: bool,
    /// Where AWS tools send the profile's S3 requests.
    pub(super) endpoint: Option<Endpoint>,
    settings: Section,
}

impl Profile {
    /// Loads the named profile, or else `default`. Only `default` in `~/.aws` may be absent without an error.
    pub(super) fn load(named: Option<&str>, environment: &Environment) -> Result<Option<Self>, Failure> {
        let name = named.unwrap_or("default");
        let mut files = Vec::from_iter(AwsFile::locate(Kind::Credentials, environment));
        let is_chosen = named.is_some() || files.iter().any(|file| file.is_chosen);
        // The default profile in `~/.aws/config` says nothing about a credentials file that lies elsewhere.
        let is_relevant = |config: &AwsFile| config.is_chosen || named.is_some() || !is_chosen;
        files.extend(AwsFile::locate(Kind::Config, environment).filter(is_relevant));

        let mut sections: Vec<(&AwsFile, Section)> = Vec::new();
        for file in &files {
            sections.extend(file.read(name)?.map(|section| (file, section)));
        }
        // All parts of a key come from one file, so that a key never gets the session token of another.
        let has_key = |section: &Section| {
            section.contains_key("aws_access_key_id") || section.contains_key("aws_secret_access_key")
        };
        let Some((file, section)) = sections.iter().find(|(_, section)| has_key(section)).or(sections.first()) else {
            return if is_chosen { Err(not_found(name, &files)) } else { Ok(None) };
        };
        let origin = format!("the profile {name:?} in {}", file.label);
        // The credentials file comes last, and so overrides the config file.
        let settings: Section = sections.iter().rev().flat_map(|(_, section)| section.clone()).collect();
        if let Some(setting) = UNSUPPORTED.into_iter().find(|setting| settings.contains_key(*setting))
            && (setting == "role_arn" || !has_key(section))
        {
            return Err(Failure::usage(format!(
                "{origin} uses {setting}, which is not supported; use a profile that has only an access key"
            )));
        }
        let credentials = credentials(section, &origin)?;
        let endpoint = endpoint(&settings, &origin, environment)?;
        Ok(Some(Self { credentials, origin, is_chosen: is_chosen || file.is_chosen, endpoint, settings }))
    }

    /// A setting such as `region`.
    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    /// Refuses a key that is evidently meant for another service. A request would disclose its ID and its session token.
    pub(super) fn check_recipient(&self, endpoint: &Endpoint) -> Result<(), Failure> {
        let own = &self.endpoint;
        let id = self.credentials.access_key();
        let reason = if own.as_ref().is_some_and(|own| is_same_server(own, endpoint)) {
            return Ok(());
        } else if self.credentials.session_token().is_some() && !is_entangle_session(id) {
            "has a session token that Entangle did not issue"
        } else if self.is_chosen {
            return Ok(());
        } else if own.is_some() {
            "has the endpoint_url of another server"
        } else if id.starts_with("AKIA") {
            "has a key that AWS issued"
        } else {
            return Ok(());
        };
        Err(Failure::usage(format!("{} {reason}; name it with --profile to use it at {endpoint}", self.origin)))
    }
}

/// The endpoint of the profile that the environment selects, by its name or by its file, whether or not its key is used.
pub(super) fn selected_endpoint(environment: &Environment) -> Result<Option<Endpoint>, Failure> {
    let named = environment.get("AWS_PROFILE");
    let (name, mut settings) = (named.unwrap_or("default"), Section::new());
    for kind in [Kind::Config, Kind::Credentials] {
        if let Some(file) = AwsFile::locate(kind, environment).filter(|file| named.is_some() || file.is_chosen) {
            settings.extend(file.read(name)?.unwrap_or_default());
        }
    }
    endpoint(&settings, &format!("the profile {name:?}"), environment)
}

/// The `endpoint_url` for S3 in the profile's `services` section, or else the profile's own.
fn endpoint(settings: &Section, origin: &str, environment: &Environment) -> Result<Option<Endpoint>, Failure> {
    let mut url = settings.get("endpoint_url").cloned();
    if let Some(name) = settings.get("services") {
        let services = AwsFile::locate(Kind::Services, environment).map(|file| file.read(name)).transpose()?.flatten();
        let services = services
            .ok_or_else(|| Failure::usage(format!("{origin} names a services section that the config file lacks")))?;
        if services.contains_key("endpoint_url") {
            return Err(Failure::usage(format!("in the services of {origin}, indent endpoint_url below `s3 =`")));
        }
        let mut nested =
            services.get("s3").into_iter().flat_map(|s3| s3.lines()).filter_map(|line| line.split_once('='));
        url = nested.find(|(name, _)| name.trim() == "endpoint_url").map(|(_, url)| url.trim().to_owned()).or(url);
    }
    // The URL is not shown, because it may contain a password.
    let parsed = url.as_deref().map(str::parse::<Endpoint>).transpose();
    parsed.map_err(|error| Failure::usage(format!("the endpoint_url of {origin} is not an endpoint: {}", error.reason)))
}

fn not_found(name: &str, files: &[AwsFile]) -> Failure {
    let searched: Vec<String> = files.iter().map(AwsFile::searched).collect();
    Failure::usage(if searched.is_empty() {
        format!("the profile {name:?} cannot be found, because neither HOME nor AWS_SHARED_CREDENTIALS_FILE is set")
    } else {
        format!("there is no profile {name:?} in {}", searched.join(" or "))
    })
}

fn credentials(section: &Section, origin: &str) -> Result<Credentials, Failure> {
    let value = |name: &str| match section.get(name) {
        None => Err(Failure::usage(format!("{origin} has no {name}"))),
        Some(value) if value.bytes().all(|byte| byte.is_ascii_graphic()) => Ok(value.clone()),
        // The secret of an imported user may have spaces.
        Some(value) if name == "aws_secret_access_key" && server::credentials::check_secret_key(value).is_ok() => {
            Ok(value.clone())
        }
        Some(_) => Err(Failure::usage(format!("the {name} of {origin} must be one word of printable ASCII"))),
    };
    let credentials = Credentials::new(value("aws_access_key_id")?, value("aws_secret_access_key")?);
    if section.contains_key(SESSION_TOKEN) {
        return Ok(credentials.with_session_token(value(SESSION_TOKEN)?));
    }
    Ok(credentials)
}

/// Entangle's session keys are `ASIA` and 16 hexadecimal digits. Those of AWS use the whole alphabet.
fn is_entangle_session(id: &str) -> bool {
    id.strip_prefix("ASIA").is_some_and(|rest| rest.len() == 16 && rest.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

pub(super) fn is_same_server(a: &Endpoint, b: &Endpoint) -> bool {
    a == b || (a.is_loopback() && b.is_loopback() && a.port() == b.port())
}
