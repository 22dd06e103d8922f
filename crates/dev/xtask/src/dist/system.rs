//! File operations and child processes, with errors that name the path or the program.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

use super::Error;

/// Runs a program and returns its standard output. Its standard error goes to the user.
pub(super) fn output(command: &mut Command) -> Result<String, Error> {
    let program = command.get_program().to_string_lossy().into_owned();
    match command.stderr(Stdio::inherit()).output() {
        Ok(ended) if ended.status.success() => Ok(String::from_utf8_lossy(&ended.stdout).into_owned()),
        Ok(ended) => Err(Error::Failed { program, status: ended.status }),
        Err(source) => Err(Error::Start { program, source }),
    }
}

/// Writes a file, and creates its directory.
pub(super) fn write(path: &Path, contents: impl AsRef<[u8]>) -> Result<(), Error> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).map_err(at(parent))?;
    }
    fs::write(path, contents).map_err(at(path))
}

/// Copies the contents of a file, but not its mode.
pub(super) fn copy(from: &Path, to: &Path) -> Result<(), Error> {
    write(to, fs::read(from).map_err(at(from))?)
}

/// Every file below a directory, relative to it and sorted.
pub(super) fn files(directory: &Path) -> Result<Vec<PathBuf>, Error> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(at(directory))? {
        let entry = entry.map_err(at(directory))?;
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            found.extend(files(&entry.path())?.iter().map(|file| name.join(file)));
        } else {
            found.push(name);
        }
    }
    found.sort();
    Ok(found)
}

/// Gives a staged tree the usual modes whatever the umask: 755 for directories and `executables`, 644 for the rest.
pub(super) fn set_modes(root: &Path, executables: &[&str]) -> Result<(), Error> {
    output(Command::new("chmod").args(["-R", "u=rwX,go=rX,a-s"]).arg(root))?;
    output(Command::new("chmod").arg("755").args(executables).current_dir(root)).map(drop)
}

pub(super) fn absolute(path: &Path) -> Result<PathBuf, Error> {
    std::path::absolute(path).map_err(at(path))
}

/// Attaches a path to an IO error.
pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
    let path = path.to_owned();
    move |source| Error::File { path, source }
}
