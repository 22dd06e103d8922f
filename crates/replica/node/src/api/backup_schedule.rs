//! The methods of [`Node`] for the backup schedule. The crates above this one run its tasks.

use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use catalog::groups::schedule;
use catalog::rows::ScheduleRow;
use futures::future::BoxFuture;
use types::backups::{Repositories, ScheduleChange};
use types::command::AccessVersion;
use types::state::ReadError;
use types::{Outcome, Refusal, ReplicaId};

use super::Node;
use super::operate::OperateError;
use crate::group::write::accept::{Wait, WriteRequest};
use crate::host::keys::Secret;
use crate::jobs::health::backups::{self, BackupHealth};

/// The names under which the secrets are sealed. No access key ID contains a space.
const KEY_NAME: &str = "backup key";
const CREDENTIALS_NAME: &str = "backup credentials";

/// What opens the repositories of a schedule.
#[derive(Clone, Debug)]
pub struct BackupSecrets {
    /// The text of a key file.
    pub key: Secret,
    /// The text of a credentials file; `None` if each member uses its own.
    pub credentials: Option<Secret>,
}

/// Tries whether this member can add this cluster's backups to the repositories. The error is a sentence for the operator.
pub type RepositoryCheck =
    Arc<dyn Fn(Repositories, BackupSecrets) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

impl Node {
    /// In the root: the backup schedule and its runs, by the local state.
    pub fn backup_schedule(&self) -> Result<ScheduleRow, ReadError> {
        self.group().state.read(|rows| schedule::read(rows))
    }

    /// Whether the schedule has not been set since the last restore or rescue. Its source may have changed it later.
    pub fn is_schedule_inherited(&self, row: &ScheduleRow) -> Result<bool, ReadError> {
        Ok(self.takeover()?.is_some_and(|takeover| takeover.at.unix_ms() > row.changed_ms))
    }

    /// Whether a key rotation has suspended the schedule, because former members know its key.
    pub fn is_backup_key_exposed(&self) -> Result<bool, ReadError> {
        self.group().state.read(|rows| schedule::is_key_exposed(rows))
    }

    /// Which of the schedule's tasks have failed or are overdue.
    pub fn backup_health(&self, row: &ScheduleRow) -> Result<BackupHealth, ReadError> {
        backups::evaluate(self.group(), row)
    }

    /// The secrets of the schedule; `None` before the first one. After a removal, only the key is left.
    pub fn open_backup_secrets(&self, row: &ScheduleRow) -> Result<Option<BackupSecrets>, ReadError> {
        let open = |name: &str, sealed: &Bytes| {
            let opened = (!sealed.is_empty()).then(|| self.group().host.keys.cluster.open(name, sealed));
            opened.transpose().map_err(|error| ReadError(format!("the {name} of the schedule: {error}")))
        };
        let credentials = open(CREDENTIALS_NAME, &row.sealed_credentials)?;
        Ok(open(KEY_NAME, &row.sealed_key)?.map(|key| BackupSecrets { key, credentials }))
    }

    /// The sealed key and credentials. An unchanged secret keeps its bytes from `row`, which tells the catalog so.
    #[must_use]
    pub fn seal_backup_secrets(&self, row: &ScheduleRow, secrets: &BackupSecrets) -> (Bytes, Bytes) {
        let seal = |name: &str, secret: &Secret, stored: &Bytes| {
            let is_stored = self.open_secret(name, stored).is_ok_and(|old| old.expose() == secret.expose());
            if is_stored { stored.clone() } else { self.seal_secret(name, secret) }
        };
        let credentials =
            secrets.credentials.as_ref().map(|text| seal(CREDENTIALS_NAME, text, &row.sealed_credentials));
        (seal(KEY_NAME, &secrets.key, &row.sealed_key), credentials.unwrap_or_default())
    }

    /// Changes the schedule or its runs. When it returns, the local state has the change.
    #[boxed]
    pub async fn change_backup_schedule(
        &self,
        principal: &str,
        judged: Vec<AccessVersion>,
        change: ScheduleChange,
    ) -> Result<(), OperateError> {
        let (principal, op) = (principal.to_owned(), change.into());
        let written = self.write(WriteRequest { principal, request: None, op, wait: Wait::Commit, judged }).await?;
        match written.outcome {
            Outcome::Refused(Refusal::Invalid(reason)) => Err(OperateError::Refused(reason)),
            Outcome::Refused(Refusal::AccessChanged) => {
                Err(OperateError::Refused("the caller's rights have just changed; try again".to_owned()))
            }
            Outcome::Refused(other) => Err(OperateError::Refused(format!("{other:?}"))),
            _ => Ok(self.catch_up_shared().await?),
        }
    }

    /// The member that should begin backups. That is the one on duty, unless it is an arbiter, which has no bodies.
    #[must_use]
    pub fn member_for_backups(&self) -> Option<ReplicaId> {
        let membership = self.membership();
        let on_duty = self.member_on_duty().filter(|member| !membership.is_arbiter(*member));
        on_duty.or_else(|| membership.holders().into_iter().find(|member| self.is_present(*member)))
    }

    /// Whether a node is a member that this node does not suspect of having failed.
    #[must_use]
    pub fn is_present(&self, member: ReplicaId) -> bool {
        self.membership().has(member) && (member == self.replica() || !self.group().members.is_suspected(member))
    }

    /// Sets what [`Node::check_repositories`] calls. Only the first call has an effect.
    pub fn check_repositories_with(&self, check: RepositoryCheck) {
        self.running().repository_check.get_or_init(|| check);
    }

    /// Tries the repositories from this member. A program that runs no backups accepts all.
    #[boxed]
    pub async fn check_repositories(&self, repositories: Repositories, secrets: BackupSecrets) -> Result<(), String> {
        let Some(check) = self.running().repository_check.get().cloned() else { return Ok(()) };
        check(repositories, secrets).await
    }
}
