//! Protects the keys directories of members: with a key service, or on volumes of their own.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use serde_json::Value;

use crate::crd::ClusterSpec;
use crate::pods::{Mount, variable};

/// The annotation on the first claim of a member whose keys have their own volume. The specification cannot tell that: after
/// a change of it, an existing member would start without its keys.
pub const OWN_VOLUME_MARK: &str = "entangle.io/keys-volume";

/// The name of the claim for a member's keys, if it has one. `owner` is the member's first claim.
pub fn claim_name(owner: &PersistentVolumeClaim) -> Option<String> {
    owner.annotations().contains_key(OWN_VOLUME_MARK).then(|| format!("{}-keys", owner.name_any()))
}

/// What the pod of a member needs for its keys.
#[derive(Default)]
pub struct Protection {
    pub directory: &'static str,
    /// Flags of `serve`. An image that cannot seal refuses them.
    pub flags: Vec<String>,
    pub env: Vec<Value>,
    pub mounts: Vec<Mount>,
}

impl Protection {
    pub fn new(spec: &ClusterSpec, owner: Option<&PersistentVolumeClaim>) -> Self {
        let mut pod = Self { directory: "/var/lib/entangle/keys", ..Self::default() };
        if let Some(claim) = owner.and_then(claim_name) {
            pod.directory = "/var/lib/entangle-keys/keys";
            pod.mounts.push(Mount::claim("keys", &claim, "/var/lib/entangle-keys"));
        }
        if let Some(kms) = &spec.key_service {
            pod.env.push(variable("ENTANGLE_KMS_SERVICE", &kms.service));
            pod.env.extend(kms.url.iter().map(|url| variable("ENTANGLE_KMS_URL", url)));
            pod.env.extend(kms.command.iter().map(|command| variable("ENTANGLE_KMS_COMMAND", command)));
            pod.add_file("ENTANGLE_KMS_CREDENTIALS", "kms", kms.credentials_secret.as_deref(), "credentials");
            pod.add_file("ENTANGLE_KMS_CA", "kms-ca", kms.ca_secret.as_deref(), "ca.crt");
        }
        if let Some(seal) = &spec.seal {
            pod.flags = vec![format!("--seal-key={}", seal.key), format!("--seal-recovery={}", seal.recovery)];
            pod.add_file("ENTANGLE_SEAL_RECOVERY_FILE", "recovery", seal.recovery_secret.as_deref(), "key");
        }
        pod
    }

    /// Mounts one key of a Secret, and puts its path into a setting.
    fn add_file(&mut self, setting: &str, volume: &str, secret: Option<&str>, key: &str) {
        if let Some(secret) = secret {
            self.mounts.push(Mount::secret(volume, secret).only(key));
            self.env.push(variable(setting, &format!("/etc/entangle/{volume}/{key}")));
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn keys_stay_where_their_member_was_created_with_them() {
        let protection = |storage: Value, annotations: Value| {
            let claim = from_value(json!({ "metadata": { "name": "store-1", "annotations": annotations } })).unwrap();
            Protection::new(&from_value(json!({ "storage": storage })).unwrap(), Some(&claim))
        };
        let existing = protection(json!({ "keys": {} }), json!({}));
        assert_eq!(existing.directory, "/var/lib/entangle/keys");
        assert!(existing.flags.is_empty() && existing.env.is_empty() && existing.mounts.is_empty());
        let separate = protection(json!({}), json!({ OWN_VOLUME_MARK: "true" }));
        assert_eq!((separate.directory, separate.mounts.len()), ("/var/lib/entangle-keys/keys", 1));
    }

    #[test]
    fn a_sealed_member_gets_the_service_and_no_private_recovery_key() {
        let service =
            json!({ "service": "transit", "url": "https://bao.example/v1/transit", "credentialsSecret": "bao" });
        let spec = json!({ "keyService": service, "seal": { "key": "store", "recovery": "public" } });
        let pod = Protection::new(&from_value(spec).unwrap(), None);
        assert_eq!(pod.flags, ["--seal-key=store", "--seal-recovery=public"]);
        assert_eq!(pod.env.last(), Some(&variable("ENTANGLE_KMS_CREDENTIALS", "/etc/entangle/kms/credentials")));
        assert_eq!(pod.mounts.len(), 1);
    }
}
