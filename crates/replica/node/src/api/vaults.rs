//! Adds, adopts, drains and removes external vaults.

use async_recursion::async_recursion as boxed;
use bodies::keys::pieces::StorageKey;
use futures::future::join_all;
use parking_lot::Mutex;
use store::external::Location;
use types::ReplicaId;
use types::object::PlacementId;
use types::storage::{ConfigureStorage, VaultSpec, VaultState, is_vault_name};

use super::Node;
use super::storage::StorageError;
use crate::blobs::vaults::Handle;
use crate::error::WriteError;
use crate::group::repair::{self, Findings, PassError, Purpose, peers, reports};
use crate::host::keys::random;
use crate::jobs::health::guards;
use crate::net::requests::Request;

impl Node {
    /// Adds an external vault, once every reachable member has written, read, listed and deleted in it.
    #[boxed]
    pub async fn add_vault(&self, principal: &str, spec: VaultSpec) -> Result<(), StorageError> {
        if !is_vault_name(&spec.name) {
            return Err(StorageError::Invalid(
                "a vault name has 1 to 32 lower-case letters, digits and hyphens".to_owned(),
            ));
        }
        Location::parse(&spec.url, spec.endpoint.as_deref())
            .map_err(|error| StorageError::Invalid(error.to_string()))?;
        let (group, membership) = (self.group(), self.membership());
        if membership.logic < catalog::LOGIC_WITH_VAULTS && membership.members != [self.replica()] {
            return Err(WriteError::Outdated { has: membership.logic, needed: catalog::LOGIC_WITH_VAULTS }.into());
        }
        let unusable = |reason: String| StorageError::Unusable(spec.name.clone(), reason);
        self.catch_up_shared().await?;
        if self.is_quarantined() {
            let advice = "this cluster is a restored copy, and writes to no vault until `entangle cluster release`";
            return Err(StorageError::Invalid(advice.to_owned()));
        }
        if let Some(region) = self.other_spelling(&spec.region)? {
            return Err(StorageError::Invalid(format!(
                "the region {region} exists, and {} would count as another; write --region {region}",
                spec.region
            )));
        }
        let known = group.blobs.vaults()?.named(&spec.name).cloned();
        // Adding a vault again must not mark the empty mount point of a vault that holds data.
        if let Some(known) = known.as_ref().filter(|known| known.row.spec == spec) {
            known.recognise().await.map_err(|failure| unusable(failure.source.to_string()))?;
        }
        let test = self.test_vault(&spec).await.map_err(unusable)?;
        let sealed_key = StorageKey::draw(&group.host.keys.cluster);
        let added = async {
            self.configure_storage(principal, ConfigureStorage::AddVault { vault: spec.clone(), sealed_key }).await?;
            self.catch_up_shared().await.map_err(StorageError::from)
        };
        let added = Box::pin(added).await;
        // If the vault is added and not marked, the test folder stays as the evidence on which members mark it.
        if added.is_ok()
            && let Some(vault) = group.blobs.vaults()?.named(&spec.name).filter(|_| known.is_none())
            && let Err(failure) = vault.mark().await
        {
            tracing::warn!(%failure, "a new vault has no marker yet");
        } else if !matches!(added, Err(StorageError::Write(_))) {
            test.remove().await;
        }
        added
    }

    /// Takes the storage at a vault's location into use although it lacks the vault's marker, because it was emptied or
    /// replaced. Every reachable member must see the same storage. Repair then writes what is missing.
    #[boxed]
    pub async fn adopt_vault(&self, name: &str) -> Result<(), StorageError> {
        self.catch_up_shared().await?;
        let vault = self.group().blobs.vaults()?.named(name).cloned();
        let vault = vault.ok_or_else(|| StorageError::NoSuchVault(name.to_owned()))?;
        let refused = |reason: String| StorageError::NotAdopted(name.to_owned(), reason);
        if !vault.is_own() {
            return Err(refused("it is inherited, and only read".to_owned()));
        }
        self.test_vault(&vault.row.spec).await.map_err(refused)?.remove().await;
        let adopted = async {
            vault.reload().await?;
            vault.mark().await?;
            vault.probe(None).await
        };
        Box::pin(adopted).await.map_err(|failure| refused(failure.source.to_string()))?;
        tracing::warn!(vault = name, "an operator has adopted the storage at a vault's location");
        reports::relist(self.group(), (0..=u8::MAX).collect()).await;
        Ok(())
    }

    /// Has every reachable member use a location, and read an object that this one wrote. The error names the members.
    async fn test_vault(&self, spec: &VaultSpec) -> Result<TestObject, String> {
        let (group, membership, token) = (self.group(), self.membership(), random());
        let vault = peers::candidate(group, spec.clone()).ok_or("the cluster key does not work")?;
        vault.check_endpoint().await.map_err(|error| format!("{}: {error}", self.label(self.replica())))?;
        let written = vault.call(|client| async move { client.put_probe(&token).await }).await;
        written.map_err(|failure| format!("{}: {}", self.label(self.replica()), failure.source))?;
        let request = Request::test_vault(spec.clone(), PlacementId(token));
        let is_up = |member: &ReplicaId| *member == self.replica() || group.links.is_up(*member);
        let members: Vec<ReplicaId> = membership.members.iter().copied().filter(is_up).collect();
        let tests: Vec<_> = members.iter().map(|member| peers::ask(group, *member, &request)).collect();
        let mut problems = Vec::new();
        for (member, tested) in members.iter().zip(join_all(tests).await) {
            let problem = tested.unwrap_or_else(|error| Some(error.to_string()));
            problems.extend(problem.map(|problem| format!("{}: {problem}", self.label(*member))));
        }
        let test = TestObject { vault, token };
        if problems.is_empty() {
            return Ok(test);
        }
        test.remove().await;
        Err(problems.join("; "))
    }

    /// Takes a vault out of all placement rules. Its contents then move in the background.
    #[boxed]
    pub async fn drain_vault(&self, principal: &str, name: &str, force: bool) -> Result<(), StorageError> {
        self.catch_up_shared().await?;
        let vaults = self.group().blobs.vaults()?;
        match vaults.row.vault(name).map(|vault| vault.state) {
            None => Err(StorageError::NoSuchVault(name.to_owned())),
            Some(VaultState::Active) if vaults.is_restored => Err(StorageError::Invalid(
                "this cluster is a restored copy, and drains no vault until `entangle cluster release`".to_owned(),
            )),
            Some(VaultState::Active) => {
                if !force && let Some(reason) = guards::vault_drain(self.group(), name)? {
                    return Err(StorageError::Invalid(reason));
                }
                self.configure_storage(principal, ConfigureStorage::DrainVault { name: name.to_owned(), force }).await
            }
            Some(_) => Ok(()),
        }
    }

    /// Drains a vault, moves what depends on it, and forgets it. Nothing in the vault is deleted.
    #[boxed]
    pub async fn remove_vault(&self, principal: &str, name: &str, force: bool) -> Result<(), StorageError> {
        self.drain_vault(principal, name, force).await?;
        self.catch_up_shared().await?;
        let (group, membership) = (self.group(), self.membership());
        let in_use = |reason: String| StorageError::InUse(name.to_owned(), reason);
        if !force {
            let settle = Request::settle(membership.epoch, group.blobs.vaults()?.row.generation);
            for member in &membership.members {
                let settled = peers::ask(group, *member, &settle).await;
                settled
                    .map_err(|error| in_use(format!("{}, which may be writing to it: {error}", self.label(*member))))?;
            }
            let findings = Mutex::new(Findings::default());
            match repair::run(group, &Purpose::Without(name.to_owned()), &findings).await {
                Ok(()) if findings.lock().objects.is_empty() => {}
                Ok(()) => return Err(in_use(findings.lock().summary())),
                Err(PassError::Node(error)) => return Err(error.into()),
                Err(error) => return Err(in_use(error.to_string())),
            }
        }
        self.configure_storage(principal, ConfigureStorage::RemoveVault { name: name.to_owned() }).await
    }

    fn label(&self, member: ReplicaId) -> String {
        let row = self.nodes().unwrap_or_default().into_iter().find(|row| row.node.member.replica == member);
        row.map_or_else(|| format!("member {member}"), |row| row.node.label)
    }
}

/// An object that shows whether all members see the same storage.
struct TestObject {
    vault: Handle,
    token: [u8; 16],
}

impl TestObject {
    async fn remove(&self) {
        let removed = self.vault.call(|client| async move {
            client.delete_probe(&self.token).await?;
            client.remove_probe_folder().await;
            Ok(())
        });
        // What is left is harmless.
        let _ = removed.await;
    }
}
