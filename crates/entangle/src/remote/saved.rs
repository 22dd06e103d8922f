//! The connections that `entangle login` has saved in `~/.entangle`: one key for each endpoint, and which endpoint is current.
//!
//! The file holds secrets, so no message quotes its contents.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use api::Secret;
use client::{Credentials, Endpoint};
use serde::{Deserialize, Serialize};

use crate::exit::{Exit, Failure};
use crate::settings::Environment;

const DIRECTORY: &str = ".entangle";
const FILE: &str = "connections.toml";
const HEADER: &str = "# Written by `entangle login`. Keep this file secret.\n";
const CONNECTIONS_MAX: usize = 1000;

/// All saved connections.
#[derive(Debug, Default)]
pub(crate) struct SavedConnections {
    all: Vec<Saved>,
    /// The endpoint of commands that name none.
    current: Option<Endpoint>,
}

/// An endpoint, and the key that it has accepted.
#[derive(Debug)]
pub(crate) struct Saved {
    pub(crate) endpoint: Endpoint,
    pub(crate) credentials: Credentials,
    /// The copy of the CA certificates that were given at the login.
    pub(crate) ca: Option<PathBuf>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<String>,
    #[serde(default)]
    connections: BTreeMap<String, Entry>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    access_key: String,
    secret_key: Secret,
    has_ca: bool,
}

impl SavedConnections {
    /// Empty if nothing is saved. A file that cannot be used is an error, or the command would go to another node.
    pub(crate) fn read(environment: &Environment) -> Result<Self, Failure> {
        // After `sudo -u`, HOME may be the directory of another user, which cannot even be searched.
        match directory(environment).ok().filter(|directory| directory.is_dir()) {
            Some(directory) => Self::read_in(&directory),
            None => Ok(Self::default()),
        }
    }

    /// The connection of commands that name no endpoint.
    pub(crate) fn current(&self) -> Option<&Saved> {
        self.get(self.current.as_ref()?)
    }

    /// The connection with exactly this scheme, host and port.
    pub(crate) fn get(&self, endpoint: &Endpoint) -> Option<&Saved> {
        self.all.iter().find(|saved| saved.endpoint == *endpoint)
    }

    /// Saves a connection with a copy of its CA certificates, makes it the current one, and returns the file's path.
    pub(crate) fn save(
        environment: &Environment,
        endpoint: &Endpoint,
        credentials: &Credentials,
        ca: Option<&Path>,
    ) -> Result<PathBuf, Failure> {
        let directory = directory(environment)?;
        match DirBuilder::new().mode(0o700).create(&directory) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(unwritable(&directory, &error)),
            _ => {}
        }
        let _lock = lock(&directory)?;
        let mut saved = Self::read_in(&directory)?;
        saved.all.retain(|saved| saved.endpoint != *endpoint);
        if saved.all.len() >= CONNECTIONS_MAX {
            let sentence = format!("{CONNECTIONS_MAX} connections are saved; forget one with `entangle logout URL`");
            return Err(Failure::failed(sentence));
        }
        let ca = ca.map(|source| copy_ca(source, ca_path(&directory, endpoint))).transpose()?;
        saved.all.push(Saved { endpoint: endpoint.clone(), credentials: credentials.clone(), ca });
        saved.current = Some(endpoint.clone());
        saved.write_in(&directory)?;
        Ok(directory.join(FILE))
    }

    /// Forgets the connection to `endpoint`, or else the current one, and returns it. No other connection becomes current,
    /// because the next command would then go to a cluster that the user has not chosen.
    pub(crate) fn forget(environment: &Environment, endpoint: Option<&Endpoint>) -> Result<Saved, Failure> {
        let directory = directory(environment)?;
        let _lock = directory.is_dir().then(|| lock(&directory)).transpose()?;
        let mut saved = Self::read_in(&directory)?;
        let wanted = endpoint.or(saved.current.as_ref());
        let Some(at) = saved.all.iter().position(|saved| Some(&saved.endpoint) == wanted) else {
            return Err(saved.not_found(endpoint));
        };
        let forgotten = saved.all.remove(at);
        saved.current.take_if(|current| *current == forgotten.endpoint);
        saved.write_in(&directory)?;
        forgotten.ca.as_deref().map(remove).transpose()?;
        Ok(forgotten)
    }

    fn not_found(&self, endpoint: Option<&Endpoint>) -> Failure {
        let known: Vec<String> = self.all.iter().map(|saved| saved.endpoint.to_string()).collect();
        let sentence = match endpoint {
            _ if known.is_empty() => "no connection is saved".to_owned(),
            Some(endpoint) => format!("no connection to {endpoint} is saved; name one of {}", known.join(", ")),
            None => format!("no connection is the current one; name one of {}", known.join(", ")),
        };
        Failure::new(Exit::NotFound, sentence)
    }

    fn read_in(directory: &Path) -> Result<Self, Failure> {
        let path = directory.join(FILE);
        let shown = path.display();
        let text = match files::read_text(&path) {
            Ok(text) => text,
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(Self::default());
            }
            Err(error) => return Err(Failure::usage(format!("{shown}: {error}; make it readable, or delete it"))),
        };
        if fs::metadata(&path).is_ok_and(|found| !files::is_private(&found)) {
            return Err(Failure::usage(format!("{shown} is open to other users; run: chmod 600 ~/{DIRECTORY}/{FILE}")));
        }
        Self::parse(&text, directory).ok_or_else(|| {
            Failure::usage(format!(
                "{shown} is damaged, or of a newer release; delete it, and run `entangle login` again"
            ))
        })
    }

    fn parse(text: &str, directory: &Path) -> Option<Self> {
        let document: Document = toml::from_str(text).ok()?;
        let mut saved =
            Self { all: Vec::new(), current: document.current.as_deref().map(str::parse).transpose().ok()? };
        for (endpoint, entry) in document.connections {
            let endpoint: Endpoint = endpoint.parse().ok()?;
            let ca = entry.has_ca.then(|| ca_path(directory, &endpoint));
            saved.all.push(Saved { endpoint, credentials: Credentials::new(entry.access_key, entry.secret_key.0), ca });
        }
        (saved.current.is_none() || saved.current().is_some()).then_some(saved)
    }

    fn write_in(&self, directory: &Path) -> Result<(), Failure> {
        let path = directory.join(FILE);
        if self.all.is_empty() {
            return remove(&path);
        }
        let entry = |Saved { endpoint, credentials, ca }: &Saved| {
            let (access_key, secret_key) = (credentials.access_key().to_owned(), credentials.secret_key().to_owned());
            (endpoint.to_string(), Entry { access_key, secret_key: Secret(secret_key), has_ca: ca.is_some() })
        };
        let document = Document {
            current: self.current.as_ref().map(Endpoint::to_string),
            connections: self.all.iter().map(entry).collect(),
        };
        toml::to_string(&document)
            .map_err(io::Error::other)
            .and_then(|text| files::write_private(&path, &format!("{HEADER}{text}")))
            .map_err(|error| unwritable(&path, &error))
    }
}

/// Where connections are saved.
pub(crate) fn directory(environment: &Environment) -> Result<PathBuf, Failure> {
    let home = environment.path("HOME").map(|home| home.join(DIRECTORY));
    home.ok_or_else(|| Failure::usage("connections are saved in the home directory; set HOME"))
}

/// Without it, one of two simultaneous changes would be lost, and could bring a forgotten secret back.
fn lock(directory: &Path) -> Result<files::FileLock, Failure> {
    let path = directory.join("lock");
    let file = File::options().create(true).append(true).open(&path);
    file.and_then(|file| files::try_lock(file, &path)).map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => Failure::new(Exit::Unavailable, "another login or logout is running; try again"),
        _ => unwritable(&path, &error),
    })
}

/// Only an HTTPS endpoint has a CA, and a host name has no slash.
fn ca_path(directory: &Path, endpoint: &Endpoint) -> PathBuf {
    directory.join(format!("ca-{}-{}.pem", endpoint.host(), endpoint.port()))
}

/// Copies only the certificates: the source may also hold a private key.
fn copy_ca(source: &Path, copy: PathBuf) -> Result<PathBuf, Failure> {
    let certificates = files::pem::read_certificates(source)
        .map_err(|error| Failure::usage(format!("{}: {error}; name a PEM file in --ca", source.display())))?;
    files::write_private(&copy, &files::pem::to_text(&certificates)).map_err(|error| unwritable(&copy, &error))?;
    Ok(copy)
}

fn remove(path: &Path) -> Result<(), Failure> {
    match fs::remove_file(path).and_then(|()| files::sync_parent(path)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(unwritable(path, &error)),
        _ => Ok(()),
    }
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!("{} cannot be written: {error}; check its owner and the free space", path.display()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const SECRET: &str = r#"hush "'\ # hush"#;

    fn home() -> (tempfile::TempDir, Environment) {
        let home = tempfile::tempdir().unwrap();
        let environment = Environment::new([("HOME".into(), home.path().into())]).unwrap();
        (home, environment)
    }

    fn save(environment: &Environment, endpoint: &str) -> PathBuf {
        SavedConnections::save(environment, &endpoint.parse().unwrap(), &Credentials::new("app", SECRET), None).unwrap()
    }

    #[test]
    fn a_logout_makes_no_other_connection_current() {
        let (_home, environment) = home();
        assert_eq!(SavedConnections::forget(&environment, None).unwrap_err().exit, Exit::NotFound);
        let path = save(&environment, "http://[::1]:1");
        save(&environment, "http://localhost:2");
        assert_eq!(SavedConnections::forget(&environment, None).unwrap().endpoint.port(), 2);
        assert!(SavedConnections::read(&environment).unwrap().current().is_none());
        assert!(SavedConnections::forget(&environment, None).unwrap_err().sentence.contains("one of http://[::1]:1"));
        let last = SavedConnections::forget(&environment, Some(&"http://[::1]:1".parse().unwrap())).unwrap();
        assert_eq!(last.credentials.secret_key(), SECRET);
        assert!(!path.exists());
    }

    #[test]
    fn a_file_from_windows_is_read_and_a_bad_one_is_refused_without_its_secrets() {
        let (_home, environment) = home();
        let path = save(&environment, "http://localhost:1");
        let text = fs::read_to_string(&path).unwrap();
        fs::write(&path, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
        assert_eq!(SavedConnections::read(&environment).unwrap().current().unwrap().credentials.secret_key(), SECRET);

        for damaged in [text.replace("secret_key =", "secret_key"), text.replacen(":1", ":2", 1)] {
            fs::write(&path, damaged).unwrap();
            let refused = SavedConnections::read(&environment).unwrap_err().sentence;
            assert!(refused.contains("is damaged") && !refused.contains("hush"), "{refused}");
        }
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o604)).unwrap();
        assert!(SavedConnections::read(&environment).unwrap_err().sentence.contains("chmod 600"));
    }
}
