//! Decides what a recovery needs that a kit cannot hold.

use std::collections::{BTreeMap, BTreeSet};

use super::access::setting_names;
use crate::kit::Kit;
use crate::settings::Layer;

/// Settings that name a file which a member needs in order to start.
const FILES: [&str; 14] = [
    "s3.tls_cert",
    "s3.tls_key",
    "admin.tls_cert",
    "admin.tls_key",
    "website.tls_cert",
    "website.tls_key",
    "admin.oidc_secret_file",
    "admin.oidc_ca",
    "kms.ca",
    "kms.credentials",
    "qkd.ca",
    "qkd.pin",
    "qkd.cert",
    "qkd.key",
];
/// How the names of credentials end that are the path of a file.
const CREDENTIALS_IN_FILES: [&str; 4] =
    ["_token_file", "service_account", "service_account_path", "application_credentials"];
/// How the names of credentials end that are a secret.
const SECRETS: [&str; 4] = ["_key", "_secret", "token", "skip_signature"];

/// What the cluster uses outside itself. `None` stands for a lookup that has failed.
#[derive(Default)]
pub(super) struct Dependencies {
    /// The keys of the key service that objects need or may need.
    pub(super) service_keys: Option<BTreeSet<String>>,
    pub(super) vaults: Option<Vec<String>>,
    /// The groups other than the root.
    pub(super) groups: Option<Vec<String>>,
    /// The repositories of groups that are not below the root's.
    pub(super) group_repositories: BTreeMap<String, String>,
    /// The settings of each member of the cluster file.
    pub(super) members: Vec<Layer>,
}

/// One sentence or two for each.
pub(super) fn of(kit: &Kit, used: &Dependencies) -> Vec<String> {
    let setting = |key: &'static str| used.members.iter().filter_map(move |member| member.get(key));
    let mut lacks = Vec::from_iter(repository_access(kit));
    for (group, url) in used.group_repositories.iter().filter(|(_, url)| is_directory(url)) {
        lacks.push(format!("The directory {url}, with the backups of the group {group}."));
    }
    if kit.cluster_file.is_none() {
        lacks.push("The members' settings, because the kit was written on a host without a cluster file.".to_owned());
    }
    match &used.service_keys {
        Some(keys) if !keys.is_empty() => lacks.push(format!(
            "The key service, with the keys {}. SSE-KMS objects cannot be read without them, so back that service up.",
            listed(keys)
        )),
        _ if setting("kms.service").any(|service| !service.is_empty()) => lacks.push(
            "The key service. SSE-KMS objects cannot be read without their keys there, so back that service up."
                .to_owned(),
        ),
        Some(_) => {}
        None => lacks.push("The key service, if objects use SSE-KMS; that could not be checked.".to_owned()),
    }
    let paths: BTreeSet<&String> = FILES.into_iter().flat_map(setting).filter(|path| !path.is_empty()).collect();
    if !paths.is_empty() {
        lacks.push(format!("The files that the cluster file names, or new ones: {}.", listed(paths)));
    }
    match &used.vaults {
        Some(vaults) if vaults.is_empty() => {}
        Some(vaults) => lacks.push(format!(
            "The credentials or mounts of the vaults {}, to write there again. Their data is in the backups.",
            listed(vaults)
        )),
        None => lacks.push("The credentials of vaults, if there are any; that could not be checked.".to_owned()),
    }
    match &used.groups {
        Some(groups) if groups.is_empty() => {}
        Some(groups) => lacks.push(format!(
            "The settings of the members of the groups {}. The kit opens their backups.",
            listed(groups)
        )),
        None => lacks.push("The settings of other groups, if there are any; that could not be checked.".to_owned()),
    }
    lacks
}

fn repository_access(kit: &Kit) -> Option<String> {
    let url = &kit.repository;
    if is_directory(url) {
        return Some(format!("The directory {url}, which is the repository. It must outlive the hosts."));
    }
    let names = setting_names(kit.credentials.as_deref().unwrap_or_default());
    let has = |endings: &[&str]| names.iter().any(|name| endings.iter().any(|ending| name.ends_with(ending)));
    let reason = if has(&["session_token"]) {
        "those in the kit are temporary"
    } else if has(&CREDENTIALS_IN_FILES) {
        "those in the kit only name a file"
    } else if has(&SECRETS) {
        return None;
    } else {
        "the members use those of their hosts"
    };
    Some(format!("Credentials for {url}, because {reason}. Give them to a restore with --store-credentials."))
}

fn is_directory(url: &str) -> bool {
    url.starts_with("file:") || !url.contains("://")
}

fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    names.into_iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kit::tests::example;

    fn whole() -> (Kit, Dependencies) {
        let (service_keys, vaults, groups) = (Some(BTreeSet::new()), Some(Vec::new()), Some(Vec::new()));
        let used = Dependencies { service_keys, vaults, groups, ..Dependencies::default() };
        (Kit { cluster_file: Some(String::new()), ..example() }, used)
    }

    #[test]
    fn each_thing_outside_the_kit_is_named() {
        type Change = fn(&mut Kit, &mut Dependencies);
        let changes: [(Change, &str); 11] = [
            (|kit, _| kit.credentials = None, "the members use those of their hosts"),
            (|kit, _| kit.credentials = Some("AWS_REGION=x".into()), "the members use those of their hosts"),
            (|kit, _| kit.credentials = Some("AWS_SESSION_TOKEN=x".into()), "temporary"),
            (|kit, _| kit.credentials = Some("GOOGLE_SERVICE_ACCOUNT=/a.json".into()), "only name a file"),
            (|kit, _| kit.repository = "/mnt/backups".into(), "The directory /mnt/backups"),
            (|kit, _| kit.cluster_file = None, "without a cluster file"),
            (|_, used| used.service_keys = Some(["payroll".to_owned()].into()), "with the keys payroll"),
            (|_, used| used.members = vec![[("kms.service", "aws".to_owned())].into()], "The key service."),
            (|_, used| used.members = vec![[("s3.tls_key", "/key.pem".to_owned())].into(); 2], "new ones: /key.pem."),
            (|_, used| used.vaults = None, "could not be checked"),
            (|_, used| used.groups = Some(vec!["eu".to_owned()]), "the groups eu"),
        ];
        for (change, named) in changes {
            let (mut kit, mut used) = whole();
            assert_eq!(of(&kit, &used), [""; 0]);
            change(&mut kit, &mut used);
            let lacks = of(&kit, &used);
            assert!(lacks.len() == 1 && lacks[0].contains(named), "{named}: {lacks:?}");
        }
    }
}
