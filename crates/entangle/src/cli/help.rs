//! The top-level help, which lists the commands under headings. Clap has headings only for flags.

use clap::{Command, CommandFactory as _};

use super::Cli;

/// Each heading with its commands.
const SECTIONS: [(&str, &[&str]); 8] = [
    ("Servers", &["serve", "up", "gateway", "demo"]),
    ("Buckets and objects", &["bucket", "snapshot", "replication", "watch", "target", "erase"]),
    ("Access", &["login", "logout", "ca", "keys", "roles", "kms"]),
    ("Cluster", &["status", "doctor", "jobs", "cluster", "group", "location", "mesh", "autopilot"]),
    ("Storage", &["disk", "vault", "scrub", "seal"]),
    ("Backup and migration", &["backup", "restore", "drill", "kit", "import"]),
    ("Verification", &["receipt", "ledger", "witness"]),
    ("Tools", &["bench", "completions", "man", "version", "help"]),
];

/// Clap adds the command `help` only when it parses, so its description cannot be looked up.
const HELP_ABOUT: &str = "Show the help of a command, as in `entangle help cluster add`";

/// The command line with that help.
pub(super) fn command() -> Command {
    let command = Cli::command();
    let template = template(&command);
    command.help_template(template)
}

fn template(command: &Command) -> String {
    let (header, literal) = (command.get_styles().get_header(), command.get_styles().get_literal());
    let width = command.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in SECTIONS {
        text += &format!("\n{header}{heading}:{header:#}\n");
        for name in names {
            let about = command.find_subcommand(*name).and_then(Command::get_about);
            let about = about.map_or_else(|| HELP_ABOUT.to_owned(), ToString::to_string);
            text += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }
    text + &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}")
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_under_one_heading() {
        let cli = Cli::command();
        let shown = cli.get_subcommands().filter(|command| !command.is_hide_set());
        let mut commands: Vec<&str> = shown.map(Command::get_name).chain(["help"]).collect();
        let mut listed: Vec<&str> = SECTIONS.into_iter().flat_map(|(_, names)| names.iter().copied()).collect();
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands);
        assert_eq!(template(&cli).matches(HELP_ABOUT).count(), 1, "every other command has its own description");
    }

    #[test]
    fn every_setting_of_serve_is_under_a_heading() {
        let cli = Cli::command();
        for flag in cli.find_subcommand("serve").unwrap().get_arguments() {
            assert!(flag.get_help_heading().is_some(), "{} has no heading", flag.get_id());
        }
    }
}
