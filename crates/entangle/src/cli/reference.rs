//! Generates the reference sections of `docs/cli.md` and `docs/configuration.md`, and tests that they are current.

use clap::{Arg, ArgAction, Args as _, Command, CommandFactory as _};

use super::{Cli, RemoteArgs};
use crate::settings::TABLE;

const REGENERATE: &str = "UPDATE_EXPECT=1 cargo test --workspace --bin entangle -- reference";

#[test]
fn the_command_reference_is_current() {
    let cli = Cli::command();
    let sections: String = cli.get_subcommands().map(|command| sections("entangle", command)).collect();
    check("cli.md", &sections);
}

#[test]
fn the_configuration_reference_is_current() {
    let cli = Cli::command();
    let serve = cli.find_subcommand("serve").expect("the command serve");
    let mut table =
        "\n| Flag | Variable | Key in the file | Default | Meaning |\n| --- | --- | --- | --- | --- |\n".to_owned();
    for setting in TABLE {
        let flag = serve.get_arguments().find(|flag| flag.get_long() == Some(setting.flag)).expect("a flag");
        let help = help(flag);
        let (meaning, stated) = help.split_once(" [default: ").unwrap_or((&help, "none"));
        let stated = stated.trim_end_matches(']');
        let default = if setting.default.is_empty() {
            stated.to_owned()
        } else {
            assert_eq!(stated, setting.default, "the help of --{} states another default", setting.flag);
            format!("`{stated}`")
        };
        table +=
            &format!("| `--{}` | `{}` | `{}` | {default} | {meaning} |\n", setting.flag, setting.variable, setting.key);
    }
    check("configuration.md", &table);
}

/// Compares everything after a page's marker with `generated`, or replaces it if `UPDATE_EXPECT` is set.
fn check(page: &str, generated: &str) {
    let path = format!("../../docs/{page}");
    let marker = format!("<!-- The rest is generated from the help texts: {REGENERATE} -->\n");
    let text = std::fs::read_to_string(&path).expect("the page");
    let (prose, present) = text.split_once(&marker).expect("the marker");
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(&path, format!("{prose}{marker}{generated}")).expect("a writable page");
    } else {
        assert!(present == generated, "docs/{page} is out of date; run: {REGENERATE}");
    }
}

/// The sections of a command and its subcommands. A command that only groups others has none of its own.
fn sections(parent: &str, command: &Command) -> String {
    if command.is_hide_set() {
        return String::new();
    }
    let name = format!("{parent} {}", command.get_name());
    let own = if command.is_subcommand_required_set() { String::new() } else { section(&name, command) };
    command.get_subcommands().fold(own, |text, subcommand| text + &sections(&name, subcommand))
}

fn section(name: &str, command: &Command) -> String {
    let about = command.get_about().expect("every command has a description");
    let mut text = format!("\n### {name}\n\n{about}.");
    for alias in command.get_visible_aliases() {
        text += &format!(" Also called `{alias}`.");
    }
    if let Some(more) = command.get_after_help() {
        text += &format!(" {more}");
    }
    let remote = RemoteArgs::augment_args(Command::new("remote"));
    let is_among = |argument: &Arg, of: &Command| of.get_arguments().any(|other| other.get_id() == argument.get_id());
    let connects = remote.get_arguments().all(|argument| is_among(argument, command));
    let is_serve = name == "entangle serve";
    if connects {
        text += " Takes the [connection flags](#connecting-to-a-node).";
    }
    if is_serve {
        text += " [Configuration](configuration.md) lists the other flags.";
    }
    let is_elsewhere = |argument: &Arg| {
        (connects && is_among(argument, &remote))
            || (is_serve && TABLE.iter().any(|setting| argument.get_long() == Some(setting.flag)))
    };
    let listed = command.get_arguments().filter(|argument| !argument.is_hide_set() && !is_elsewhere(argument));
    let rows: String = listed.map(row).collect();
    if rows.is_empty() { text + "\n" } else { format!("{text}\n\n| Argument | Meaning |\n| --- | --- |\n{rows}") }
}

fn row(argument: &Arg) -> String {
    let named = argument.get_value_names().and_then(<[_]>::first).map(ToString::to_string);
    let value = named.unwrap_or_else(|| argument.get_id().as_str().to_uppercase());
    let takes_value = argument.get_action().takes_values();
    let usage = match argument.get_long() {
        Some(long) if takes_value => format!("--{long} {value}"),
        Some(long) => format!("--{long}"),
        None if matches!(argument.get_action(), ArgAction::Append) => format!("{value}..."),
        None if argument.is_required_set() => value,
        None => format!("[{value}]"),
    };
    let mut meaning = help(argument);
    let mut note = |label: &str, values: Vec<String>| {
        if takes_value && values.iter().any(|value| !value.is_empty()) {
            meaning += &format!(" [{label}: {}]", values.join(", "));
        }
    };
    note("values", argument.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect());
    note("default", argument.get_default_values().iter().map(|value| value.display().to_string()).collect());
    for alias in argument.get_visible_aliases().unwrap_or_default() {
        meaning += &format!(" [also: `--{alias}`]");
    }
    if argument.is_required_set() && !argument.is_positional() {
        meaning += " [required]";
    }
    format!("| `{}` | {meaning} |\n", usage.replace('|', "\\|"))
}

/// The help of an argument, fit for a table cell.
fn help(argument: &Arg) -> String {
    let help = argument.get_help().unwrap_or_else(|| panic!("{} has no help text", argument.get_id()));
    help.to_string().replace('\n', " ").replace('|', "\\|")
}
