//! `cargo xtask dist`: builds the release archive and the Debian package from one binary and the files in `deploy/`.

mod archive;
mod debian;
mod layout;
mod licences;
mod system;

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use system::{output, write};

/// How the task is called.
pub const USAGE: &str = "cargo xtask dist [--binary FILE] [--out DIR] [--no-deb]";

/// What to package, and where to.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// An existing binary for this machine. Without one, the `dist` profile is built.
    pub binary: Option<PathBuf>,
    /// The output directory; by default `packages` in the target directory.
    pub out: Option<PathBuf>,
    /// Skip the Debian package, for machines without `dpkg-dev`.
    pub no_deb: bool,
}

/// Why packaging failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An argument is unknown or lacks its value.
    #[error("{0:?} is unknown or lacks its value; usage: {USAGE}")]
    Usage(OsString),
    /// A file operation failed.
    #[error("{}: {source}", path.display())]
    File {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A program could not be started.
    #[error("cannot run {program}: {source}; packaging needs GNU tar, gzip, sha256sum and, without --no-deb, dpkg-dev")]
    Start {
        /// The program.
        program: String,
        /// The cause.
        source: io::Error,
    },
    /// A program reported a failure on standard error.
    #[error("{program} failed ({status})")]
    Failed {
        /// The program.
        program: String,
        /// Its exit status.
        status: std::process::ExitStatus,
    },
    /// The binary is another program, or a build with fault injection.
    #[error("the binary calls itself {0:?}; package a build of entangle without the feature `faults`")]
    Binary(String),
    /// The output of `cargo metadata` is not JSON.
    #[error("cannot parse the output of `cargo metadata`: {0}")]
    Metadata(serde_json::Error),
    /// The licence of a linked crate is unknown.
    #[error("`cargo metadata` names no licence or source directory for the crate {0}")]
    Licence(String),
}

impl Options {
    /// Reads the arguments after `dist`.
    pub fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Self, Error> {
        let mut options = Self::default();
        let mut arguments = arguments.into_iter();
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().map(PathBuf::from).ok_or_else(|| Error::Usage(argument.clone()));
            match argument.to_str() {
                Some("--binary") => options.binary = Some(value()?),
                Some("--out") => options.out = Some(value()?),
                Some("--no-deb") => options.no_deb = true,
                _ => return Err(Error::Usage(argument)),
            }
        }
        Ok(options)
    }
}

/// The inputs that both packages share.
struct Release {
    workspace: PathBuf,
    binary: PathBuf,
    version: String,
    /// The licences of the third-party crates.
    licences: String,
    /// The modification time of every packaged file, in Unix seconds, so that one binary always gives the same packages.
    timestamp: String,
}

/// Builds the packages and `SHA256SUMS`, and returns their paths.
pub fn run(workspace: &Path, options: &Options) -> Result<Vec<PathBuf>, Error> {
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| workspace.join("target"), PathBuf::from);
    let target = system::absolute(&target)?;
    let binary = match &options.binary {
        Some(binary) => std::fs::canonicalize(binary).map_err(system::at(binary))?,
        None => build(workspace, &target)?,
    };
    let version = version(&output(Command::new(&binary).arg("--version"))?)?;
    let licences = licences::collect(workspace)?;
    let release =
        Release { workspace: workspace.to_owned(), binary, version, licences, timestamp: timestamp(workspace) };

    let out = system::absolute(&options.out.clone().unwrap_or_else(|| target.join("packages")))?;
    std::fs::create_dir_all(&out).map_err(system::at(&out))?;
    let staging = tempfile::tempdir().map_err(system::at(&std::env::temp_dir()))?;
    let mut names = vec![archive::build(&release, staging.path(), &out)?];
    if !options.no_deb {
        names.push(debian::build(&release, staging.path(), &out)?);
    }
    let sums = output(Command::new("sha256sum").args(&names).current_dir(&out))?;
    write(&out.join("SHA256SUMS"), sums)?;
    names.push("SHA256SUMS".to_owned());
    Ok(names.iter().map(|name| out.join(name)).collect())
}

fn build(workspace: &Path, target: &Path) -> Result<PathBuf, Error> {
    let arguments = ["build", "--locked", "--profile", "dist", "--package", "entangle", "--target-dir"];
    output(cargo(workspace).args(arguments).arg(target))?;
    Ok(target.join("dist/entangle"))
}

fn cargo(workspace: &Path) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(workspace);
    command
}

/// The version in the output of `--version`. A build with fault injection appends a warning, and is refused.
fn version(text: &str) -> Result<String, Error> {
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["entangle", version] => Ok(version.to_owned()),
        _ => Err(Error::Binary(text.trim().to_owned())),
    }
}

/// `SOURCE_DATE_EPOCH`, else the time of the last commit, else the present.
fn timestamp(workspace: &Path) -> String {
    let commit = || output(Command::new("git").args(["log", "-1", "--format=%ct"]).current_dir(workspace)).ok();
    let now = || std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().to_string();
    std::env::var("SOURCE_DATE_EPOCH").ok().or_else(commit).unwrap_or_else(now).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_build_of_entangle_is_packaged() {
        assert_eq!(version("entangle 0.2.0-rc.1\n").ok().as_deref(), Some("0.2.0-rc.1"));
        for text in ["entangle 0.1.0 WITH FAULTS FOR TESTS: not for data that matters", "tar 1.34", ""] {
            assert!(matches!(version(text), Err(Error::Binary(_))), "{text}");
        }
    }

    #[test]
    fn arguments_are_read_or_refused() {
        let parse = |line: &str| Options::parse(line.split_whitespace().map(OsString::from));
        let all = Options { binary: Some("a".into()), out: Some("b".into()), no_deb: true };
        assert_eq!(parse("--binary a --no-deb --out b").ok(), Some(all));
        for line in ["--binary", "--rpm", "a"] {
            assert!(matches!(parse(line), Err(Error::Usage(_))), "{line}");
        }
    }
}
