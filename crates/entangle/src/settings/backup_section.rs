//! The table `[backup]` of a cluster file: the schedule that `entangle up` gives to the cluster.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use api::backups::{DrillSchedule, Schedule};
use node::MemberRole;
use toml::{Table, Value};

use super::cluster_file::Member;
use super::{Origin, Sourced, nearest, parse};
use crate::when;

const KEYS: [&str; 9] = [
    "to",
    "store_endpoint",
    "store_region",
    "shared_directory",
    "group_repositories",
    "every",
    "keep",
    "verify_every",
    "drill",
];
const DRILL_KEYS: [&str; 3] = ["every", "on", "scratch"];
/// The cluster refuses other intervals too, but only after it has been created.
const INTERVAL_S: RangeInclusive<u64> = 60..=366 * 24 * 3600;
const SCHEMES: [&str; 3] = ["s3://", "gs://", "az://"];

/// No error shows a URL, which may have a password in it.
pub(super) fn parse(value: Value, members: &[Member]) -> Result<Schedule, String> {
    let mut section = Section::new("backup", value, &KEYS)?;
    let to = section.text("to")?.ok_or("backup.to is missing; write it as to = \"s3://BUCKET/PREFIX\"")?;
    check_repository("backup.to", &to)?;
    let every_s = section.interval("every")?.ok_or("backup.every is missing; write it as every = \"1d\"")?;
    let mut schedule = Schedule::new(to, every_s);
    schedule.store_endpoint = section.text("store_endpoint")?;
    if let Some(endpoint) = &schedule.store_endpoint {
        check_endpoint(endpoint, &schedule.to)?;
    }
    schedule.store_region = section.text("store_region")?;
    schedule.verify_every_s = section.interval("verify_every")?;
    schedule.keep = section.table.remove("keep").as_ref().map(parse_keep).transpose()?;
    schedule.drill = section.table.remove("drill").map(|drill| parse_drill(drill, members)).transpose()?;
    if let Some(groups) = section.table.remove("group_repositories") {
        schedule.group_repositories = parse_groups(groups)?;
    }
    schedule.shared_directory = match section.table.remove("shared_directory") {
        None => false,
        Some(Value::Boolean(is_shared)) => is_shared,
        Some(_) => return Err("backup.shared_directory must be true or false, without quotes".to_owned()),
    };
    if members.len() > 1 && !schedule.shared_directory && directories(&schedule).next().is_some() {
        return Err(
            "a repository in [backup] is a directory, and any member may take the backup; if all members have \
                    the same network file system there, add shared_directory = true, and otherwise use a bucket"
                .to_owned(),
        );
    }
    Ok(schedule)
}

/// The repositories that are directories.
pub(crate) fn directories(schedule: &Schedule) -> impl Iterator<Item = &str> {
    let all = [&schedule.to].into_iter().chain(schedule.group_repositories.values());
    all.map(String::as_str).filter(|to| to.starts_with('/'))
}

/// The schedule in a few words.
pub(crate) fn summary(schedule: &Schedule) -> String {
    let kept = schedule.keep.map_or_else(|| "all".to_owned(), |keep| keep.to_string());
    let drill = schedule.drill.as_ref();
    let drill = drill.map(|drill| format!("; a drill every {} on {}", when::argument(drill.every_s), drill.on));
    format!(
        "every {} to {}, keeping {kept}{}",
        when::argument(schedule.every_s),
        schedule.to,
        drill.unwrap_or_default()
    )
}

/// Every key with its value, as the file would have them.
pub(crate) fn entries(schedule: &Schedule) -> Vec<(&'static str, Option<String>)> {
    let (interval, drill) = (when::argument, schedule.drill.as_ref());
    let groups: Vec<String> = schedule.group_repositories.iter().map(|(group, to)| format!("{group}={to}")).collect();
    vec![
        ("to", Some(schedule.to.clone())),
        ("store_endpoint", schedule.store_endpoint.clone()),
        ("store_region", schedule.store_region.clone()),
        ("shared_directory", Some(schedule.shared_directory.to_string())),
        ("group_repositories", (!groups.is_empty()).then(|| groups.join(" "))),
        ("every", Some(interval(schedule.every_s))),
        ("keep", schedule.keep.map(|keep| keep.to_string())),
        ("verify_every", schedule.verify_every_s.map(interval)),
        ("drill.every", drill.map(|drill| interval(drill.every_s))),
        ("drill.on", drill.map(|drill| drill.on.clone())),
        ("drill.scratch", drill.and_then(|drill| drill.scratch.clone())),
    ]
}

/// A table whose keys are all known.
struct Section {
    name: &'static str,
    table: Table,
}

impl Section {
    fn new(name: &'static str, value: Value, known: &[&str]) -> Result<Self, String> {
        let Value::Table(table) = value else {
            return Err(format!("{name} must be a table, with the keys {}", known.join(", ")));
        };
        let Some(key) = table.keys().find(|key| !known.contains(&key.as_str())) else {
            return Ok(Self { name, table });
        };
        let advice = match nearest(key, known.iter().copied()) {
            _ if ["secret", "credential", "password", "_key", "key_"].iter().any(|word| key.contains(word)) => {
                "the file holds no secret, so give it to `entangle up` with --store-credentials or --key-file"
                    .to_owned()
            }
            Some(meant) => format!("did you mean {meant}?"),
            None => format!("{name} has the keys {}, and a setting belongs above the first table", known.join(", ")),
        };
        Err(format!("the key {name}.{key} is unknown; {advice}"))
    }

    fn text(&mut self, key: &str) -> Result<Option<String>, String> {
        match self.table.remove(key) {
            None => Ok(None),
            Some(Value::String(text)) if !text.trim().is_empty() && !text.contains(char::is_control) => {
                Ok(Some(text.trim().to_owned()))
            }
            Some(_) => Err(format!("{}.{key} must be one line of text, in quotes", self.name)),
        }
    }

    /// In seconds.
    fn interval(&mut self, key: &str) -> Result<Option<u64>, String> {
        let invalid = format!("{}.{key} must be a duration from 1m to 366d, such as \"6h\" or \"7d\"", self.name);
        let Some(text) = self.text(key).map_err(|_| invalid.clone())? else { return Ok(None) };
        let duration = parse::duration(&Sourced { text, origin: Origin::Argument(self.name) }).ok();
        duration.map(|duration| duration.as_secs()).filter(|s| INTERVAL_S.contains(s)).map(Some).ok_or(invalid)
    }
}

fn parse_keep(value: &Value) -> Result<u32, &'static str> {
    let count = value.as_integer().and_then(|count| u32::try_from(count).ok()).filter(|count| *count > 0);
    count.ok_or("backup.keep must be a number of backups, at least 1 and without quotes; leave it out to keep all")
}

fn parse_drill(value: Value, members: &[Member]) -> Result<DrillSchedule, String> {
    const FORM: &str = "write it as drill = { every = \"7d\", on = \"MEMBER\" }";
    if !value.is_table() {
        return Err(format!("backup.drill must name its member; {FORM}"));
    }
    let mut section = Section::new("backup.drill", value, &DRILL_KEYS)?;
    let (Some(every_s), Some(on)) = (section.interval("every")?, section.text("on")?) else {
        return Err(format!("backup.drill needs both every and on; {FORM}"));
    };
    match members.iter().find(|member| member.name == on).map(|member| member.role) {
        Some(MemberRole::Full) => {}
        Some(MemberRole::Arbiter) => {
            return Err(format!("backup.drill.on: {on} is an arbiter, which must hold no objects; name a full member"));
        }
        None => return Err(format!("backup.drill.on: {on:?} is not in [members]; name a full member")),
    }
    let scratch = section.text("scratch")?;
    if scratch.as_ref().is_some_and(|path| !path.starts_with('/')) {
        return Err("backup.drill.scratch must be an absolute path".to_owned());
    }
    Ok(DrillSchedule { every_s, on, scratch })
}

fn parse_groups(value: Value) -> Result<BTreeMap<String, String>, String> {
    let Value::Table(table) = value else {
        return Err("backup.group_repositories must be a table; write it as { GROUP = \"URL\" }".to_owned());
    };
    let entry = |(group, to): (String, Value)| {
        let to = to.as_str().unwrap_or_default().trim().to_owned();
        check_repository(&format!("backup.group_repositories.{group}"), &to).map(|()| (group, to))
    };
    table.into_iter().map(entry).collect()
}

fn check_repository(key: &str, to: &str) -> Result<(), String> {
    match SCHEMES.into_iter().find_map(|scheme| to.strip_prefix(scheme)) {
        None if to.starts_with('/') => Ok(()),
        Some(rest) if !is_plain(rest) => Err(format!("{key} must not contain credentials, a query or spaces")),
        Some(rest) if !rest.is_empty() && !rest.starts_with('/') => Ok(()),
        _ => Err(format!(
            "{key} must be s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or an absolute path; the URL \
             of a compatible service belongs in backup.store_endpoint"
        )),
    }
}

fn check_endpoint(endpoint: &str, to: &str) -> Result<(), &'static str> {
    let host = endpoint.strip_prefix("https://").or_else(|| endpoint.strip_prefix("http://"));
    if !host.is_some_and(|host| !host.is_empty() && is_plain(host)) {
        return Err("backup.store_endpoint must be a URL without credentials, such as \"https://minio.example.org\"");
    }
    if to.starts_with('/') { Err("backup.to is a directory, so remove backup.store_endpoint") } else { Ok(()) }
}

fn is_plain(url: &str) -> bool {
    !url.contains(['@', '?', '#']) && !url.contains(char::is_whitespace)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::path::Path;

    use super::super::cluster_file::ClusterFile;
    use super::*;
    use crate::exit::Failure;

    const FILE: &str = r#"
        tls = "private-ca"
        [members]
        east = { region = "london", address = "10.0.0.1" }
        tie = { region = "paris", address = "10.0.0.2", role = "arbiter" }
        [backup]
        to = "s3://acme/entangle"
        store_endpoint = "https://minio.example.org"
        every = "1d"
        keep = 30
        drill = { every = "1w", on = "east", scratch = "/srv/drill" }
    "#;

    fn read(from: &str, to: &str) -> Result<ClusterFile, Failure> {
        assert!(FILE.contains(from), "{from}");
        ClusterFile::from_text(&FILE.replace(from, to), Path::new("entangle.toml"))
    }

    #[test]
    fn the_table_gives_the_schedule() {
        let drill = DrillSchedule { every_s: 7 * 86_400, on: "east".into(), scratch: Some("/srv/drill".into()) };
        let expected = Schedule {
            store_endpoint: Some("https://minio.example.org".into()),
            keep: Some(30),
            drill: Some(drill),
            ..Schedule::new("s3://acme/entangle", 86_400)
        };
        let file = read("1d", "24h").unwrap();
        assert_eq!(file.backup, Some(expected));
        assert_eq!(file.digest(), read("1w", "7d").unwrap().digest());
        assert_ne!(file.digest(), read("30", "31").unwrap().digest());
    }

    #[test]
    fn mistakes_are_named_and_secrets_are_not_shown() {
        let bucket = "\"s3://acme/entangle\"\n        store_endpoint = \"https://minio.example.org\"";
        for (from, to, complaint) in [
            ("to =", "# to =", "backup.to is missing"),
            ("s3://acme", "s3://me:hush@acme", "must not contain credentials"),
            ("s3://acme", "acme", "or an absolute path"),
            ("https://minio", "https://me:hush@minio", "a URL without credentials"),
            (bucket, "\"/mnt/backups\"", "add shared_directory = true"),
            ("\"1d\"", "1", "backup.every must be a duration"),
            ("1d", "59s", "backup.every must be a duration"),
            ("1d", "1M", "backup.every must be a duration"),
            ("30", "0", "at least 1"),
            ("30", "\"30d\"", "a number of backups"),
            ("keep", "kep", "did you mean keep?"),
            ("keep = 30", "secret_key = \"hush\"", "the file holds no secret"),
            ("keep = 30", "leases.hold = false", "belongs above the first table"),
            ("drill = {", "drill = \"7d\" # {", "must name its member"),
            ("on = \"east\"", "on = \"tie\"", "tie is an arbiter"),
            ("on = \"east\"", "on = \"west\"", "is not in [members]"),
            ("/srv/drill", "drill", "must be an absolute path"),
        ] {
            let refused = read(from, to).unwrap_err().sentence;
            assert!(refused.contains(complaint) && !refused.contains("hush"), "{to}: {refused}");
        }
    }
}
