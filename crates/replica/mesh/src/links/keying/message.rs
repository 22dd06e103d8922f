//! What the two ends of a link say about QKD keys: their terms in the greeting, and the messages of the key exchange.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use types::limits::QKD_ID_LEN_MAX;

use super::{KeyError, Policy};
use crate::links::refusal::truncate_reason;
use crate::links::version::{ROUTING_VERSION, Versions};
use crate::routing::KeyFault;

/// Proves that its sender derived the same keys.
pub(in crate::links) type Confirmation = [u8; 32];

/// What one end proposes. From version 2 on, it follows `Hello` and `Welcome` in their frames.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::links) struct Terms {
    pub(in crate::links) policy: Policy,
    /// `None` if the node has no key server.
    pub(in crate::links) sae_id: Option<String>,
}

impl Terms {
    /// The versions to offer. Under `require`, a peer of version 1 is refused before it can send any payload.
    pub(in crate::links) fn versions(&self, spoken: Versions) -> Versions {
        let min = if self.policy == Policy::Require { ROUTING_VERSION } else { 0 };
        Versions { min: spoken.min.max(min), ..spoken }
    }

    /// `greeting`, followed by these terms.
    pub(in crate::links) fn append_to(&self, greeting: &[u8]) -> Bytes {
        let sae_id = self.sae_id.as_deref().filter(|id| is_identifier(id)).unwrap_or_default();
        let len = u8::try_from(sae_id.len()).expect("an identifier is shorter than 256 bytes");
        [greeting, &[self.policy as u8, len], sae_id.as_bytes()].concat().into()
    }

    /// Reads what follows a greeting on a link of this version. Later versions may append more.
    pub(in crate::links) fn decode(version: u16, bytes: &[u8]) -> Option<Self> {
        if version < ROUTING_VERSION {
            return Some(Self::default());
        }
        let (&[policy, len], rest) = bytes.split_first_chunk()?;
        let sae_id = if len == 0 { None } else { Some(identifier(rest.get(..usize::from(len))?)?) };
        Some(Self { policy: *Policy::ALL.get(usize::from(policy))?, sae_id })
    }
}

/// A message of the key exchange. An epoch numbers one attempt of the link's master to agree on a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::links) enum Message {
    /// The master has fetched a key.
    Offer { epoch: u32, is_simulated: bool, confirmation: Confirmation, key_id: String },
    /// The slave has fetched the same key.
    Accept { epoch: u32, is_simulated: bool, confirmation: Confirmation },
    /// The attempt has failed at the sender.
    Failed { epoch: u32, error: KeyError },
}

impl Message {
    pub(in crate::links) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        let mut head = |kind: u8, epoch: u32, value: u8| {
            out.put_u8(kind);
            out.put_u32(epoch);
            out.put_u8(value);
        };
        match self {
            Self::Offer { epoch, is_simulated, confirmation, key_id } => {
                head(1, *epoch, (*is_simulated).into());
                out.put_slice(confirmation);
                out.put_slice(key_id.as_bytes());
            }
            Self::Accept { epoch, is_simulated, confirmation } => {
                head(2, *epoch, (*is_simulated).into());
                out.put_slice(confirmation);
            }
            Self::Failed { epoch, error } => {
                head(3, *epoch, error.fault as u8);
                out.put_slice(truncate_reason(&error.detail).as_bytes());
            }
        }
        out.freeze()
    }

    pub(in crate::links) fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut head, rest) = bytes.split_at_checked(6)?;
        match (head.get_u8(), head.get_u32(), head.get_u8()) {
            (1, epoch, flag @ 0..=1) => {
                let (&confirmation, key_id) = rest.split_first_chunk()?;
                Some(Self::Offer { epoch, is_simulated: flag == 1, confirmation, key_id: identifier(key_id)? })
            }
            (2, epoch, flag @ 0..=1) => {
                Some(Self::Accept { epoch, is_simulated: flag == 1, confirmation: rest.try_into().ok()? })
            }
            (3, epoch, fault) => {
                let detail = String::from_utf8_lossy(rest).replace(char::is_control, " ");
                Some(Self::Failed {
                    epoch,
                    error: KeyError::new(KeyFault::from_code(fault)?, truncate_reason(&detail)),
                })
            }
            _ => None,
        }
    }
}

pub(in crate::links) fn is_identifier(text: &str) -> bool {
    (1..=QKD_ID_LEN_MAX).contains(&text.len()) && text.bytes().all(|byte| (b' '..=b'~').contains(&byte))
}

fn identifier(bytes: &[u8]) -> Option<String> {
    str::from_utf8(bytes).ok().filter(|text| is_identifier(text)).map(str::to_owned)
}
