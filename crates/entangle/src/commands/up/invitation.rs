//! The argument of the line that `entangle up` prints for another host: `MEMBER:DIGESTS:TOKEN`.

use std::fmt;
use std::path::Path;

use mesh::links::identity::{Token, TokenError};

use crate::exit::Failure;
use crate::remote::trust::fingerprint_of_file;
use crate::settings::Environment;
use crate::settings::cluster_file::{ClusterFile, Digest};

pub(super) const ADVICE: &str =
    "run `entangle up` on a running member, and then here the line that it prints for this host";
const MESH_CA_FILE: &str = "authority.crt";

/// A join token. It is a secret until it has been used.
pub(super) struct Invitation {
    pub(super) token: Token,
    /// `cluster token` and the console give none.
    pub(super) recipient: Option<Recipient>,
}

/// The member that a line is for, and what it must have in common with the host that printed the line.
pub(super) struct Recipient {
    pub(super) member: String,
    pub(super) file: Digest,
    /// See [`mesh_ca`].
    pub(super) mesh_ca: u32,
}

/// A short hash of the key of the mesh's CA in a keys directory; 0 if that cannot be read. A restore keeps the
/// cluster's ID, and replaces this key.
pub(super) fn mesh_ca(keys: &Path) -> u32 {
    let fingerprint = fingerprint_of_file(&keys.join(MESH_CA_FILE)).map(|fingerprint| fingerprint.to_string());
    fingerprint.and_then(|text| u32::from_str_radix(text.strip_prefix("sha256:")?.get(..8)?, 16).ok()).unwrap_or(0)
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
        self.recipient.as_ref().map(|recipient| recipient.member.as_str())
    }

    /// Whether the line is known to come from a member whose mesh has another CA than this keys directory.
    pub(super) fn has_other_ca(&self, keys: &Path) -> bool {
        let (own, theirs) = (mesh_ca(keys), self.recipient.as_ref().map_or(0, |recipient| recipient.mesh_ca));
        own != 0 && theirs != 0 && own != theirs
    }

    pub(super) fn expect_same_file(&self, file: &ClusterFile) -> Result<(), Failure> {
        let own = file.digest();
        let part = match &self.recipient {
            Some(theirs) if theirs.file.members != own.members => {
                "the names, order, regions, addresses or roles of the members"
            }
            Some(theirs) if theirs.file.settings != own.settings => "the endpoint, tls, [backup] or other settings",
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
                let mut bytes = [0; 12];
                hex::decode_to_slice(digest, &mut bytes).map_err(|_| TokenError::Damaged)?;
                let [a, b, c, d, e, f, g, h, mesh_ca @ ..] = bytes;
                let (members, settings) = (u32::from_be_bytes([a, b, c, d]), u32::from_be_bytes([e, f, g, h]));
                mesh::links::identity::check_name(member).map_err(|_| TokenError::Damaged)?;
                let (file, mesh_ca) = (Digest { members, settings }, u32::from_be_bytes(mesh_ca));
                (Some(Recipient { member: member.to_owned(), file, mesh_ca }), token)
            }
            _ => (None, text),
        };
        Ok(Self { token: token.parse()?, recipient })
    }
}

impl fmt::Display for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(Recipient { member, file: Digest { members, settings }, mesh_ca }) = &self.recipient {
            write!(f, "{member}:{members:08x}{settings:08x}{mesh_ca:08x}:")?;
        }
        write!(f, "{}", self.token)
    }
}
