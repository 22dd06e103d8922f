//! Makes a kit from a running cluster, stores it, and has the cluster record that.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use api::backups::{BackupSecrets, WrittenKit};
use files::Readers;
use serde_json::{Value, json};
use types::GroupId;

use super::lacks::{self, Dependencies};
use super::state::inputs;
use crate::commands::backup::REQUEST_TIMEOUT;
use crate::commands::serve::{absolute, quoted};
use crate::console::{Console, Report};
use crate::exit::{Exit, Failure};
use crate::kit::{Kit, Malformed, describe_lacks};
use crate::remote::Remote;
use crate::settings::cluster_file::ClusterFile;
use crate::when;

/// Keeps a kit far below the size of the largest file that can be read back.
const CLUSTER_FILE_LEN_MAX: usize = 1 << 20;

/// A kit that is stored and recorded.
pub(in crate::commands) struct Written {
    id: String,
    path: PathBuf,
    lacks: Vec<String>,
}

/// Writes the kit to `target`. `config` is this host's configuration file, which need not be a cluster file.
pub(in crate::commands) async fn write(
    remote: &Remote,
    config: Option<&Path>,
    target: &Path,
    replace: bool,
) -> Result<Written, Failure> {
    let (Made { kit, text, record }, path) = (Box::pin(make(remote, config)).await?, absolute(target));
    let failed = |error| Failure::failed(format!("the kit cannot be written to {}: {error}", path.display()));
    match path.symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(failed(error)),
        // The new file would take the place of a link or a device.
        Ok(found) if !found.is_file() => {
            return Err(Failure::usage(format!("{} is not a regular file; name a file for the kit", path.display())));
        }
        Ok(_) if replace => {}
        Ok(_) => {
            if let Some(reason) = reason_to_keep(&files::read_text(&path).map_err(failed)?, &kit) {
                return Err(Failure::failed(format!(
                    "{} was not overwritten, because {reason}; move it to a safe place, or give `entangle kit write` \
                     another file or --replace",
                    path.display()
                )));
            }
        }
    }
    files::replace(&path, &path.with_added_extension("partial"), text.as_bytes(), Readers::Owner)
        .and_then(|()| files::sync_parent(&path))
        .map_err(failed)?;
    remote.request(|api| api.record_kit(&record)).await.map_err(|failure| not_recorded(&failure))?;
    Ok(Written { id: kit.id, path, lacks: kit.lacks })
}

/// Prints the kit. The cluster records it only if the output was written.
pub(super) async fn print(remote: &Remote, config: Option<&Path>, console: Console) -> Result<Report, Failure> {
    let Made { kit, text, record } = Box::pin(make(remote, config)).await?;
    console.report(Report::done(json!({ "id": kit.id, "lacks": kit.lacks, "text": text }), text));
    let mut exit = Exit::Done;
    if crate::output::failure().is_none()
        && let Err(failure) = remote.request(|api| api.record_kit(&record)).await
    {
        // Standard output has its one document already.
        Console { json: false, ..console }.failure(&not_recorded(&failure));
        exit = failure.exit;
    }
    Ok(Report { exit, json: Value::Null, text: String::new() })
}

impl Written {
    pub(in crate::commands) fn text(&self) -> String {
        let (path, lacks) = (self.path.display(), describe_lacks(&self.lacks));
        format!(
            "The recovery kit {} is in {}.\nIt opens every backup, and no backup can be restored without it. Store it away \
             from the cluster,\ntest that copy with `entangle kit check FILE`, and delete it here.\n{}{lacks}",
            self.id,
            quoted(&path.to_string()),
            if lacks.is_empty() { "" } else { "\n" }
        )
    }

    pub(in crate::commands) fn json(&self) -> Value {
        json!({ "id": self.id, "file": self.path.display().to_string(), "lacks": self.lacks })
    }
}

struct Made {
    kit: Kit,
    text: String,
    record: WrittenKit,
}

async fn make(remote: &Remote, config: Option<&Path>) -> Result<Made, Failure> {
    let (cluster_file, parsed) = config.map(read_cluster_file).transpose()?.flatten().unzip();
    let remote = remote.without_group(REQUEST_TIMEOUT)?;
    let secrets = remote.client.api().backup_secrets().await.map_err(|error| match error {
        client::Error::Refused(refused) if refused.code == "NoBackupSchedule" => Failure::new(
            Exit::NotFound,
            "a kit is made from the cluster's backup schedule, and there is none; add [backup] to the cluster file and run \
             `entangle up`, or run `entangle backup schedule set`",
        ),
        error => remote.failure(&error),
    })?;
    let BackupSecrets { schedule, key, credentials, digest, .. } = secrets.into_inner();
    if let Some(file) = &parsed {
        let root = remote.for_group(GroupId::ROOT.0)?;
        let nodes = root.request(|api| api.current_member_roles()).await?.into_inner().listed.nodes;
        let members = nodes.iter().filter(|node| node.member);
        expect_own_file(file, members.map(|node| (node.name.as_str(), node.mesh.as_str())))?;
    }
    let used = Dependencies {
        group_repositories: schedule.group_repositories,
        members: parsed.as_ref().map(ClusterFile::all_settings).unwrap_or_default(),
        ..Box::pin(dependencies(&remote)).await
    };
    let mut kit = Kit {
        id: String::new(),
        cluster: remote.request(|api| api.status()).await?.into_inner().cluster,
        created_ms: when::now_ms(),
        repository: schedule.to,
        store_endpoint: schedule.store_endpoint,
        store_region: schedule.store_region,
        credentials: credentials.filter(|text| !text.trim().is_empty()),
        backup_key: key,
        cluster_file,
        lacks: Vec::new(),
    };
    kit.lacks = lacks::of(&kit, &used);
    let (id, text) = kit.encode();
    let record = WrittenKit { digest, inputs: inputs(&id, parsed.as_ref().map(ClusterFile::digest)) };
    Ok(Made { kit: Kit { id, ..kit }, text, record })
}

/// `None` for the settings file of one node, which may hold a token and says nothing of the other members.
fn read_cluster_file(path: &Path) -> Result<Option<(String, ClusterFile)>, Failure> {
    let text = files::read_text(path).map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?;
    if text.parse::<toml::Table>().is_ok_and(|table| !table.contains_key("members")) {
        return Ok(None);
    }
    if text.len() > CLUSTER_FILE_LEN_MAX {
        return Err(Failure::usage(format!("{} is larger than the 1 MiB that a kit holds", path.display())));
    }
    Ok(Some((text.as_str().to_owned(), ClusterFile::from_text(&text, path)?)))
}

/// A restore would install another cluster's file, and look for survivors at its addresses. The file may have further members.
fn expect_own_file<'a>(
    file: &ClusterFile,
    mut members: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<(), Failure> {
    let is_listed = |name: &str, address: &str| {
        file.member(name).is_some_and(|member| address.is_empty() || member.address.eq_ignore_ascii_case(address))
    };
    let Some((name, address)) = members.find(|(name, address)| !is_listed(name, address)) else { return Ok(()) };
    Err(Failure::usage(format!(
        "no kit was written, because {} is not the file of this cluster: it lacks the member {name} at {address}. Correct it, \
         or name the right file in ENTANGLE_CONFIG",
        file.path.display()
    )))
}

/// A kit with an inexact list is better than no kit, so a failed lookup is only noted.
async fn dependencies(remote: &Remote) -> Dependencies {
    let keys = remote.request(|api| api.kms_keys()).await.ok().map(|keys| {
        let needed = keys.needed.iter().flatten().map(|key| key.service_key.clone());
        keys.keys.iter().map(|key| key.service_key.clone()).chain(needed).collect()
    });
    let storage = remote.request(|api| api.storage()).await.ok();
    let groups =
        remote.groups().await.ok().map(|groups| {
            groups.into_iter().filter(|group| group.id != GroupId::ROOT.0).map(|group| group.name).collect()
        });
    Dependencies {
        service_keys: keys,
        vaults: storage.map(|storage| storage.health.vaults.iter().map(|vault| vault.name.clone()).collect()),
        groups,
        ..Dependencies::default()
    }
}

/// Why a file may be the only way to some backups that `new` does not open.
fn reason_to_keep(text: &str, new: &Kit) -> Option<String> {
    match Kit::decode(text) {
        Err(Malformed::NoKit) if text.trim().is_empty() => None,
        Err(Malformed::NoKit) => Some("it is not a kit".to_owned()),
        Err(_) => Some("it holds a kit that this command cannot read".to_owned()),
        Ok(old) if old.cluster != new.cluster => Some(format!("it is the kit of another cluster, {}", old.cluster)),
        Ok(old) if old.backup_key.trim() != new.backup_key.trim() => {
            Some("it has an earlier backup key, which the older backups need".to_owned())
        }
        Ok(old) if (&old.repository, &old.store_endpoint) != (&new.repository, &new.store_endpoint) => {
            Some(format!("it opens another repository, {}", old.repository))
        }
        Ok(old) if old.cluster_file.is_some() && new.cluster_file.is_none() => {
            Some("it has the cluster file, and this host has none".to_owned())
        }
        Ok(_) => None,
    }
}

fn not_recorded(failure: &Failure) -> Failure {
    let sentence = format!("the kit is written and can be used, but the cluster has not recorded it: {failure}");
    Failure::new(failure.exit, sentence)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::kit::tests::example;

    #[test]
    fn the_file_must_have_every_member_at_its_address() {
        let text = "tls = \"off\"\n[members]\na = { region = \"london\", address = \"a.example\" }\n";
        let file = ClusterFile::from_text(text, Path::new("f")).unwrap();
        for (member, is_own) in [(("a", "A.example:9700"), true), (("a", "staging:9700"), false), (("b", ""), false)] {
            assert_eq!(expect_own_file(&file, [member].into_iter()).is_ok(), is_own, "{member:?}");
        }
    }

    #[test]
    fn only_a_kit_that_the_new_one_supersedes_is_overwritten() {
        let text = |kit: Kit| kit.encode().1;
        assert_eq!(reason_to_keep("\n", &example()), None);
        assert_eq!(reason_to_keep(&text(Kit { credentials: None, created_ms: 1, ..example() }), &example()), None);
        for (old, reason) in [
            ("notes".to_owned(), "not a kit"),
            (text(example()).replace("END", ""), "cannot read"),
            (text(Kit { cluster: "ff".to_owned(), ..example() }), "another cluster, ff"),
            (text(Kit { backup_key: "old".to_owned(), ..example() }), "earlier backup key"),
            (text(Kit { repository: "s3://old".to_owned(), ..example() }), "another repository, s3://old"),
        ] {
            assert!(reason_to_keep(&old, &example()).unwrap().contains(reason), "{reason}");
        }
    }
}
