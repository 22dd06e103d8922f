//! The access key that each user and service account becomes. No IO.

use std::time::UNIX_EPOCH;

use api::Secret;
use api::identity::{NewKey, NewRights};
use types::identity::{is_key_id, is_secret};
use types::limits::TEXT_LEN_MAX;

use super::export::{Attached, Export, ServiceAccount};
use crate::minio_policy::{Translation, Untranslatable, excluded_buckets};
use crate::{Findings, Severity};

/// The descriptions of imported keys begin with these.
const USER: &str = "MinIO user";
const SERVICE_ACCOUNT: &str = "MinIO service account of ";

/// An access key to add.
pub(super) struct Planned {
    pub(super) id: String,
    pub(super) secret: Secret,
    rights: Result<Translation, NoRights>,
    description: String,
    pub(super) disabled: bool,
    pub(super) expires_ms: Option<u64>,
    /// `None`: the key has no rights.
    pub(super) policy: Option<String>,
    /// What the key had in MinIO and lacks here, as codes and messages.
    pub(super) losses: Vec<(&'static str, String)>,
}

/// Why a key gets no rights.
#[derive(Debug, thiserror::Error)]
enum NoRights {
    #[error("its policy {0} is not in the export")]
    Missing(String),
    #[error("{0} cannot be translated: {1}")]
    Untranslatable(String, Untranslatable),
    #[error("its group {0} is disabled, and MinIO then denies everything")]
    DisabledGroup(String),
    #[error("its parent {0} is not a user in the export (if that is MinIO's root user, import with the root key)")]
    UnknownParent(String),
}

/// The keys of all users, then those of all service accounts.
pub(super) fn plan(export: &Export) -> impl Iterator<Item = Planned> {
    let users = export.users.iter().map(|(name, user)| {
        let rights = rights_of_user(export, name);
        Planned::new(name, &user.secret_key, USER.to_owned(), user.status != "enabled", rights)
    });
    let accounts = export.service_accounts.iter().map(|(name, account)| {
        let parent = export.users.get(&account.parent);
        let disabled = !matches!(account.status.as_str(), "on" | "enabled")
            || parent.is_some_and(|parent| parent.status != "enabled");
        let label = account.name.as_deref().filter(|label| !label.is_empty());
        let label = label.map_or_else(String::new, |label| format!(": {label}"));
        let description = format!("{SERVICE_ACCOUNT}{}{label}", account.parent);
        let expiry = expiry_ms(account);
        let expires_ms = expiry.as_ref().ok().copied().flatten();
        let rights = expiry.and_then(|_| rights_of_account(export, account));
        Planned { expires_ms, ..Planned::new(name, &account.secret_key, description, disabled, rights) }
    });
    users.chain(accounts)
}

/// Whether a key with this description came from an import.
pub(super) fn is_imported(description: &str) -> bool {
    description == USER || description.starts_with(SERVICE_ACCOUNT)
}

impl Planned {
    fn new(
        id: &str,
        secret: &Secret,
        mut description: String,
        disabled: bool,
        rights: Result<Translation, NoRights>,
    ) -> Self {
        description.truncate(description.floor_char_boundary(TEXT_LEN_MAX));
        let (id, secret) = (id.to_owned(), secret.clone());
        Self { id, secret, rights, description, disabled, expires_ms: None, policy: None, losses: Vec::new() }
    }

    /// Sets the policy and the losses. The key gets no rights to the `excluded` buckets.
    pub(super) fn write_policy(&mut self, excluded: &[String]) {
        (self.policy, self.losses) = (None, Vec::new());
        let written = self.rights.as_ref().map_err(NoRights::to_string).and_then(|rights| {
            // MinIO gives no sessions to service accounts.
            let policy = rights.identity_policy(excluded, self.description == USER);
            Ok((rights, policy.map_err(|reason| untranslatable("its policies")(reason).to_string())?))
        });
        match written {
            Ok((rights, policy)) => {
                self.policy = policy;
                if rights.administers {
                    let message = "its rights to MinIO's admin API are not carried over; `entangle keys update` can make it an administrator or a monitor";
                    self.losses.push(("admin_rights", message.to_owned()));
                }
                if rights.is_narrowed {
                    let message = "it may have fewer rights, because its policy and its parent's overlap in a way that one policy cannot express";
                    self.losses.push(("fewer_rights", message.to_owned()));
                }
            }
            Err(reason) => {
                let message = format!("it gets no rights, because {reason}; set them with `entangle keys update`");
                self.losses.push(("no_rights", message));
            }
        }
    }

    /// Reports how its rights differ from those in MinIO.
    pub(super) fn report(&self, findings: &Findings) {
        let subject = format!("user {}", self.id);
        for (code, message) in &self.losses {
            findings.add(Severity::Skipped, code, &subject, message);
        }
        let excluded = self.policy.as_deref().map(excluded_buckets).unwrap_or_default();
        if !excluded.is_empty() {
            let message = format!("its policy excludes buckets that the source does not have: {}", excluded.join(", "));
            findings.add(Severity::Note, "buckets_excluded", subject, message);
        }
    }

    /// Whether the key is allowed an action on some resource.
    pub(super) fn allows(&self, action: &str) -> bool {
        self.rights.as_ref().is_ok_and(|rights| rights.allows(action))
    }

    /// Whether Entangle accepts the ID and the secret. A dry run cannot ask it.
    pub(super) fn is_valid(&self) -> bool {
        is_key_id(&self.id) && is_secret(&self.secret.0)
    }

    pub(super) fn request(&self) -> NewKey {
        NewKey {
            access_key: Some(self.id.clone()),
            secret_key: Some(self.secret.clone()),
            description: self.description.clone(),
            // Never `None`: a key that is added without rights is an administrator.
            rights: Some(NewRights { policy: self.policy.clone(), ..NewRights::default() }),
            expires_ms: self.expires_ms,
            if_absent: true,
            disabled: self.disabled,
        }
    }
}

fn rights_of_user(export: &Export, user: &str) -> Result<Translation, NoRights> {
    let mut attached: Vec<&Attached> = export.user_policies.get(user).into_iter().collect();
    for (name, group) in &export.groups {
        if group.members.iter().flatten().any(|member| member == user) {
            if group.status != "enabled" {
                return Err(NoRights::DisabledGroup(name.clone()));
            }
            attached.extend(export.group_policies.get(name));
        }
    }
    let mut rights = Translation::default();
    for name in attached.iter().flat_map(|list| list.policy.split(',')).map(str::trim).filter(|name| !name.is_empty()) {
        // The missing policy may have denied what the others allow.
        let policy = export.policies.get(name).ok_or_else(|| NoRights::Missing(name.to_owned()))?;
        rights.add(policy, user).map_err(untranslatable(&format!("its policy {name}")))?;
    }
    Ok(rights)
}

fn rights_of_account(export: &Export, account: &ServiceAccount) -> Result<Translation, NoRights> {
    let parent = &account.parent;
    let inherited = if export.users.contains_key(parent) {
        rights_of_user(export, parent)?
    } else if export.root.as_ref() == Some(parent) {
        Translation::of_root()
    } else {
        return Err(NoRights::UnknownParent(parent.clone()));
    };
    let is_parents = |name: &String| {
        export.groups.get(name).is_some_and(|group| group.members.iter().flatten().any(|member| member == parent))
    };
    if !account.groups.iter().flatten().all(is_parents) {
        return Err(untranslatable("its groups")(Untranslatable::new("they are not those of its parent")));
    }
    match &account.session_policy {
        None if account.claims.as_ref().is_some_and(|claims| claims.contains_key("sessionPolicy")) => {
            Err(NoRights::Missing("of its own".to_owned()))
        }
        None => Ok(inherited),
        // MinIO writes this for a policy that was removed.
        Some(policy) if policy["Version"] == "" && policy["Statement"].is_null() => Ok(inherited),
        Some(policy) => {
            let mut own = Translation::default();
            let both = own.add(policy, parent).and_then(|()| inherited.intersect(&own));
            both.map_err(untranslatable("its own policy"))
        }
    }
}

fn expiry_ms(account: &ServiceAccount) -> Result<Option<u64>, NoRights> {
    let Some(text) = account.expiration.as_deref().filter(|text| !text.starts_with("0001-")) else { return Ok(None) };
    let time = humantime::parse_rfc3339(text)
        .map_err(|error| untranslatable("its expiry")(Untranslatable::new(error.to_string())))?;
    let ms = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    Ok(u64::try_from(ms).ok().filter(|ms| *ms > 0))
}

fn untranslatable(what: &str) -> impl FnOnce(Untranslatable) -> NoRights {
    move |reason| NoRights::Untranslatable(what.to_owned(), reason)
}
