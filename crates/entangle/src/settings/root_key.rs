//! The root access key of `entangle serve`, from the environment.

use client::Credentials;
use server::credentials::{check_access_key, check_secret_key};

use super::Environment;
use crate::exit::Failure;

/// The pair of the environment: both or neither, and well formed.
pub(crate) fn from_environment(environment: &Environment) -> Result<Option<Credentials>, Failure> {
    let (access, secret) = ("ENTANGLE_ACCESS_KEY", "ENTANGLE_SECRET_KEY");
    match (environment.get(access), environment.get(secret)) {
        (None, None) => Ok(None),
        (Some(_), None) => Err(Failure::usage(format!("{access} is set alone; set {secret} as well, or neither"))),
        (None, Some(_)) => Err(Failure::usage(format!("{secret} is set alone; set {access} as well, or neither"))),
        (Some(access_key), Some(secret_key)) => {
            check_access_key(access_key)
                .map_err(|rule| Failure::usage(format!("{access} cannot be used: {rule}; set it again")))?;
            check_secret_key(secret_key)
                .map_err(|rule| Failure::usage(format!("{secret} cannot be used: {rule}; set it again")))?;
            Ok(Some(Credentials::new(access_key, secret_key)))
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn environment(variables: &[(&str, &str)]) -> Environment {
        Environment::new(variables.iter().map(|(name, value)| (name.into(), value.into()))).unwrap()
    }

    #[test]
    fn both_or_neither_and_well_formed() {
        assert_eq!(from_environment(&environment(&[])).unwrap(), None);
        let both = environment(&[("ENTANGLE_ACCESS_KEY", "entangle"), ("ENTANGLE_SECRET_KEY", "long-enough")]);
        assert_eq!(from_environment(&both).unwrap(), Some(Credentials::new("entangle", "long-enough")));
        for (variables, complaint) in [
            (vec![("ENTANGLE_ACCESS_KEY", "entangle")], "set ENTANGLE_SECRET_KEY as well"),
            (vec![("ENTANGLE_SECRET_KEY", "long-enough")], "set ENTANGLE_ACCESS_KEY as well"),
            (vec![("ENTANGLE_ACCESS_KEY", "ab"), ("ENTANGLE_SECRET_KEY", "long-enough")], "3 to 128 characters"),
            (vec![("ENTANGLE_ACCESS_KEY", "a/b/c"), ("ENTANGLE_SECRET_KEY", "long-enough")], "3 to 128 characters"),
            (vec![("ENTANGLE_ACCESS_KEY", "entangle"), ("ENTANGLE_SECRET_KEY", "short")], "8 to 128 printable"),
            (vec![("ENTANGLE_ACCESS_KEY", "entangle"), ("ENTANGLE_SECRET_KEY", "with\ta tab")], "8 to 128 printable"),
        ] {
            let refused = from_environment(&environment(&variables)).unwrap_err();
            assert!(refused.sentence.contains(complaint), "{refused}");
            let secret = variables.iter().find(|(name, _)| name.ends_with("SECRET_KEY"));
            assert!(secret.is_none_or(|(_, secret)| !refused.sentence.contains(secret)), "{refused}");
        }
    }
}
