//! The argument of the line that `entangle up` prints for another host: `MEMBER:DIGEST:TOKEN`.

use std::fmt;

use mesh::links::identity::{Token, TokenError};

use crate::exit::Failure;
use crate::settings::Environment;
use crate::settings::cluster_file::{ClusterFile, Digest};

pub(super) const ADVICE: &str =
    "run `entangle up` on a running member, and then here the line that it prints for this host";

/// A join token. It is a secret until it has been used.
pub(super) struct Invitation {
    pub(super) token: Token,
    /// The member that it is for, and the file of the host that printed it. `cluster token` and the console give neither.
    pub(super) recipient: Option<(String, Digest)>,
}

impl Invitation {
    /// From the argument or `ENTANGLE_JOIN`, either of which may be `@FILE`. Errors never show the text.
    pub(super) fn given(argument: Option<&str>, environment: &Environment) -> Result<Option<Self>, Failure> {
        let given = argument.map(|text| ("TOKEN", text)).or_else(|| environment.first(&["ENTANGLE_JOIN"]));
        let Some((origin, text)) = given else { return Ok(None) };
        let text = match text.strip_prefix('@') {
            None => files::decode(text.as_bytes()),
            Some(path) => files::read_text(path).map_err(|error| {
                Failure::usage(format!("{origin}: {error}; after @, name the file that holds the token"))
            })?,
        };
        Self::parse(&text).map(Some).map_err(|error| Failure::usage(format!("{origin}: {error}; {ADVICE}")))
    }

    pub(super) fn member(&self) -> Option<&str> {
        self.recipient.as_ref().map(|(member, _)| member.as_str())
    }

    pub(super) fn expect_same_file(&self, file: &ClusterFile) -> Result<(), Failure> {
        let own = file.digest();
        let part = match &self.recipient {
            Some((_, theirs)) if theirs.members != own.members => {
                "the names, order, regions, addresses or roles of the members"
            }
            Some((_, theirs)) if theirs.settings != own.settings => "the endpoint, tls, [backup] or other settings",
            _ => return Ok(()),
        };
        Err(Failure::usage(format!(
            "{} differs from the cluster file of the host that printed this line, in {part}; copy that file here. If you \
             have changed the file on all hosts since, {ADVICE}",
            file.path.display()
        )))
    }

    fn parse(text: &str) -> Result<Self, TokenError> {
        let (recipient, token) = match text.trim().splitn(3, ':').collect::<Vec<_>>()[..] {
            [member, digest, token] => {
                let mut bytes = [0; 8];
                hex::decode_to_slice(digest, &mut bytes).map_err(|_| TokenError::Damaged)?;
                let [a, b, c, d, e, f, g, h] = bytes;
                let (members, settings) = (u32::from_be_bytes([a, b, c, d]), u32::from_be_bytes([e, f, g, h]));
                mesh::links::identity::check_name(member).map_err(|_| TokenError::Damaged)?;
                (Some((member.to_owned(), Digest { members, settings })), token)
            }
            _ => (None, text),
        };
        Ok(Self { token: token.parse()?, recipient })
    }
}

impl fmt::Display for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((member, Digest { members, settings })) = &self.recipient {
            write!(f, "{member}:{members:08x}{settings:08x}:")?;
        }
        write!(f, "{}", self.token)
    }
}
