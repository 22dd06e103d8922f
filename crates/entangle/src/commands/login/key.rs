//! Finds the access key for `entangle login`. No flag takes the secret itself, because other users can see flags.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::path::Path;

use client::Credentials;
use server::credentials::{self, check_access_key, check_secret_key};

use crate::cli::login::LoginArgs;
use crate::exit::Failure;
use crate::settings::Environment;

const VARIABLES: [(&str, &str); 2] =
    [("ENTANGLE_ACCESS_KEY", "ENTANGLE_SECRET_KEY"), ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")];
/// Far more than a valid ID or secret has.
const LINE_LEN_MAX: u64 = 4096;

/// The key, and where its secret came from.
pub(super) fn find(args: &LoginArgs, environment: &Environment) -> Result<(Credentials, String), Failure> {
    if let Some(keys) = &args.keys {
        let path = credentials::path_in(keys);
        let missing = || Failure::usage(format!("{} does not exist; name a keys directory in --keys", path.display()));
        return Ok((credentials::read(&path)?.ok_or_else(missing)?, path.display().to_string()));
    }
    let variable = environment.first(&VARIABLES.map(|(id, _)| id)).map(|(_, id)| id);
    let id = match args.access_key.as_deref().or(variable) {
        Some(id) => id.to_owned(),
        None if io::stdin().is_terminal() => ask_id()?,
        None => return Err(Failure::usage("name the access key with --access-key, or its directory with --keys")),
    };
    // The ID is not shown, because it may be the secret by mistake.
    check_access_key(&id).map_err(|rule| Failure::usage(format!("the access key cannot be used: {rule}")))?;
    if id.starts_with("ASIA") && environment.get("AWS_SESSION_TOKEN").is_some() {
        return Err(Failure::usage("temporary credentials expire, so they are not saved; give --access-key"));
    }
    let (secret, origin) = match (&args.secret_file, secret_variable(&id, environment)) {
        (Some(path), _) if path != Path::new("-") => (read_file(path)?, "--secret-file"),
        (None, Some((name, secret))) => (secret.to_owned(), name),
        _ if io::stdin().is_terminal() => (ask_secret()?, "the terminal"),
        _ => (read_input()?, "standard input"),
    };
    let secret = secret.trim();
    if secret.is_empty() {
        return Err(Failure::usage(format!(
            "there is no secret in {origin}; give it on standard input, in --secret-file or in ENTANGLE_SECRET_KEY"
        )));
    }
    check_secret_key(secret)
        .map_err(|rule| Failure::usage(format!("the secret from {origin} cannot be used: {rule}")))?;
    Ok((Credentials::new(id, secret), origin.to_owned()))
}

/// The variable with the secret of this ID, and its value. The secret of another key is left alone.
fn secret_variable<'a>(id: &str, environment: &'a Environment) -> Option<(&'static str, &'a str)> {
    let is_for_id = |name: &str| environment.get(name).map_or(name == VARIABLES[0].0, |named| named == id);
    VARIABLES.into_iter().filter(|(name, _)| is_for_id(name)).find_map(|(_, name)| Some((name, environment.get(name)?)))
}

/// The path is not shown, because it may be the secret by mistake.
fn read_file(path: &Path) -> Result<String, Failure> {
    let text = files::read_text(path).map(|text| text.as_str().to_owned());
    text.map_err(|error| Failure::usage(format!("the file in --secret-file cannot be read: {error}; check its path")))
}

fn read_input() -> Result<String, Failure> {
    let text = files::read_text_from(io::stdin().take(LINE_LEN_MAX));
    text.map(|text| text.as_str().to_owned()).map_err(|error| unreadable(&error))
}

fn ask_id() -> Result<String, Failure> {
    let mut line = String::new();
    prompt("Access key: ")?;
    io::stdin().lock().take(LINE_LEN_MAX).read_line(&mut line).map_err(|error| unreadable(&error))?;
    Ok(line.trim().to_owned())
}

fn ask_secret() -> Result<String, Failure> {
    prompt("Secret key: ")?;
    terminal::Term::stderr().read_secure_line().map_err(|error| unreadable(&error))
}

fn prompt(text: &str) -> Result<(), Failure> {
    if io::stderr().is_terminal() && io::stderr().write_all(text.as_bytes()).is_ok() {
        return Ok(());
    }
    Err(Failure::usage(
        "standard error is not a terminal, so nothing can be asked; give --access-key and --secret-file",
    ))
}

fn unreadable(error: &io::Error) -> Failure {
    Failure::usage(format!("standard input cannot be read: {error}; give --access-key and --secret-file"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_secret_of_another_key_is_not_taken() {
        let (entangle, aws) = (("ENTANGLE_SECRET_KEY", "of-entangle"), ("AWS_SECRET_ACCESS_KEY", "of-aws"));
        for (variables, expected) in [
            (&[entangle, aws][..], Some("of-entangle")),
            (&[("ENTANGLE_ACCESS_KEY", "other"), entangle][..], None),
            (&[("ENTANGLE_ACCESS_KEY", "other"), entangle, ("AWS_ACCESS_KEY_ID", "app"), aws][..], Some("of-aws")),
            (&[("AWS_ACCESS_KEY_ID", "other"), aws][..], None),
            (&[aws][..], None),
        ] {
            let environment =
                Environment::new(variables.iter().map(|(name, value)| (name.into(), value.into()))).unwrap();
            assert_eq!(secret_variable("app", &environment).map(|(_, secret)| secret), expected, "{variables:?}");
        }
    }
}
