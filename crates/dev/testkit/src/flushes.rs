//! Delays or hangs the flushes of a running process, with the launcher in `slow_flush.c`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::volumes::Volumes;

/// A delay that outlasts every test.
pub const HUNG: Duration = Duration::from_secs(1_000_000);

/// Controls the flushes of the processes that it has wrapped. Each change replaces the last, also for flushes that wait.
#[derive(Clone, Debug)]
pub struct Flushes {
    launcher: PathBuf,
    rules: PathBuf,
}

impl Flushes {
    /// Keeps the rules called `name` in `directory`, and compiles the launcher unless it is already there.
    pub fn new(directory: &Path, name: &str) -> Self {
        let directory = directory.canonicalize().unwrap();
        let launcher = directory.join("slow-flush");
        if !launcher.exists() {
            let source = launcher.with_extension("c");
            fs::write(&source, include_str!("slow_flush.c")).unwrap();
            let compiled = Command::new("cc").arg("-o").args([&launcher, &source]).status().unwrap();
            assert!(compiled.success(), "cannot compile {}", source.display());
        }
        Self { launcher, rules: directory.join(format!("{name}.flushes")) }
    }

    /// The same program, arguments, variables and directory, under the launcher. Set the output streams afterwards.
    pub fn wrap(&self, command: &Command) -> Command {
        let mut wrapped = Command::new(&self.launcher);
        wrapped.arg("--volumes").arg(self.volumes().sizes);
        wrapped.arg(&self.rules).arg(command.get_program()).args(command.get_args()).stdin(Stdio::null());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => wrapped.env(name, value),
                None => wrapped.env_remove(name),
            };
        }
        if let Some(directory) = command.get_current_dir() {
            wrapped.current_dir(directory);
        }
        wrapped
    }

    /// The volumes of the same processes. A process can have only one launcher, which therefore serves both.
    pub fn volumes(&self) -> Volumes {
        Volumes { sizes: self.rules.with_extension("volumes") }
    }

    /// Delays every flush.
    pub fn delay(&self, by: Duration) {
        self.write(&by.as_millis().to_string());
    }

    /// Delays only the flushes of an existing directory and of the files below it.
    pub fn delay_under(&self, directory: &Path, by: Duration) {
        self.write(&format!("{} {}", by.as_millis(), directory.canonicalize().unwrap().display()));
    }

    /// Ends the delay.
    pub fn heal(&self) {
        self.write("");
    }

    fn write(&self, rules: &str) {
        let partial = self.rules.with_extension("flushes-partial");
        fs::write(&partial, rules).unwrap();
        fs::rename(partial, &self.rules).unwrap();
    }
}
