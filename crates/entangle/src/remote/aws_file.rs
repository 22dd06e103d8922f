//! Locates and parses the two files that AWS tools share: `~/.aws/credentials` and `~/.aws/config`.
//!
//! Both can hold secrets, so no message quotes their contents.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

use files::credentials::{CredentialsFile, Malformed};

use crate::exit::Failure;
use crate::settings::Environment;

/// The settings of one profile, by lower-case name. Empty values are left out.
pub(super) type Section = BTreeMap<String, String>;

/// The two files differ in how they name a profile's section.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// `[NAME]`
    Credentials,
    /// `[profile NAME]`, or `[default]`
    Config,
    /// `[services NAME]`, in the config file
    Services,
}

/// One of the files. It need not exist.
pub(super) struct AwsFile {
    /// How messages refer to the file.
    pub(super) label: String,
    /// Whether an environment variable names the file.
    pub(super) is_chosen: bool,
    kind: Kind,
    path: PathBuf,
}

impl AwsFile {
    /// Returns `None` if neither the file's variable nor `HOME` is set.
    pub(super) fn locate(kind: Kind, environment: &Environment) -> Option<Self> {
        let (variable, usual) = match kind {
            Kind::Credentials => ("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials"),
            Kind::Config | Kind::Services => ("AWS_CONFIG_FILE", ".aws/config"),
        };
        let home = environment.path("HOME");
        let Some(path) = environment.path(variable) else {
            return Some(Self { label: format!("~/{usual}"), is_chosen: false, kind, path: home?.join(usual) });
        };
        let path = match (home, path.strip_prefix("~")) {
            (Some(home), Ok(rest)) => home.join(rest),
            _ => path.to_owned(),
        };
        // The path is not shown, because the variable may hold the file's contents by mistake.
        Some(Self { label: format!("the file in {variable}"), is_chosen: true, kind, path })
    }

    /// Reads one profile. Returns `None` if the file lacks the profile or does not exist.
    pub(super) fn read(&self, profile: &str) -> Result<Option<Section>, Failure> {
        let label = &self.label;
        let text = match files::read_text(&self.path) {
            Ok(text) => text,
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(None),
            Err(error) => return Err(Failure::usage(format!("{label} cannot be read: {error}"))),
        };
        parse(&text, self.kind, profile).map_err(|error| Failure::usage(format!("{label} cannot be used: {error}")))
    }

    /// Fails if a variable names a file that does not exist.
    pub(super) fn expect_chosen(environment: &Environment) -> Result<(), Failure> {
        let mut files =
            [Kind::Credentials, Kind::Config].into_iter().filter_map(|kind| Self::locate(kind, environment));
        match files.find(|file| file.is_chosen && matches!(file.path.try_exists(), Ok(false))) {
            Some(file) => Err(Failure::usage(format!("{} does not exist; correct or unset the variable", file.label))),
            None => Ok(()),
        }
    }

    /// The label, for a message that lists where a profile was looked for.
    pub(super) fn searched(&self) -> String {
        if self.path.exists() { self.label.clone() } else { format!("{} (which does not exist)", self.label) }
    }
}

fn parse(text: &str, kind: Kind, profile: &str) -> Result<Option<Section>, Malformed> {
    let file = CredentialsFile::parse(text)?;
    let found = match kind {
        Kind::Credentials => file.section(profile),
        Kind::Config if profile == "default" => file.section("profile default").or_else(|| file.section(profile)),
        Kind::Config => file.section(&format!("profile {profile}")),
        Kind::Services => file.section(&format!("services {profile}")),
    };
    Ok(found.map(|found| {
        found.settings().filter_map(|(name, _)| Some((name.to_owned(), found.get(name)?.to_owned()))).collect()
    }))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn section(settings: &[(&str, &str)]) -> Section {
        settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn comments_end_a_value_only_after_white_space() {
        let text = "# a\n[one] ; b\n; c = d\nKEY=a#b;c==\nregion = eu # e\nempty =\n[two]\nother = 2\n";
        let found = parse(text, Kind::Credentials, "one").unwrap();
        assert_eq!(found, Some(section(&[("key", "a#b;c=="), ("region", "eu")])));
        assert_eq!(parse(text, Kind::Credentials, "One").unwrap(), None);
    }

    #[test]
    fn only_the_config_file_prefixes_its_sections() {
        let text = "[default]\nat = default\n[work]\nat = bare\n[profile  work]\nat = prefixed\n[home]\nat = bare\n";
        for (kind, profile, expected) in [
            (Kind::Credentials, "work", Some("bare")),
            (Kind::Config, "work", Some("prefixed")),
            (Kind::Config, "default", Some("default")),
            (Kind::Config, "home", None),
        ] {
            let expected = expected.map(|at| section(&[("at", at)]));
            assert_eq!(parse(text, kind, profile).unwrap(), expected, "{kind:?} {profile}");
        }
    }

    #[test]
    fn nested_settings_are_not_those_of_the_profile() {
        let text = "[default]\nregion = outer\ns3 =\n  region = inner\n  endpoint_url = http://127.0.0.1:1\n";
        let found = parse(text, Kind::Config, "default").unwrap().unwrap();
        assert_eq!((found["region"].as_str(), found.get("endpoint_url")), ("outer", None));
    }

    #[test]
    fn a_file_from_windows_is_read_and_a_bad_one_is_not_quoted() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("credentials");
        let file = AwsFile { label: "it".to_owned(), is_chosen: true, kind: Kind::Credentials, path: path.clone() };
        assert_eq!(file.read("default").unwrap(), None);
        assert_eq!(file.searched(), "it (which does not exist)");

        std::fs::write(&path, "\u{feff}[work]\r\nkey = value\r\n").unwrap();
        assert_eq!(file.read("work").unwrap(), Some(section(&[("key", "value")])));

        std::fs::write(&path, "[hush-hush\n").unwrap();
        assert_eq!(
            file.read("work").unwrap_err().sentence,
            "it cannot be used: line 1 is neither [SECTION] nor NAME=value"
        );

        std::fs::File::create(&path).unwrap().set_len(files::TEXT_LEN_MAX + 1).unwrap();
        assert_eq!(file.read("work").unwrap_err().sentence, "it cannot be read: the file is larger than 16 MiB");
    }
}
