//! Join tokens: their text, and the proof in them by which whoever keeps the authority knows them again. That one is good
//! once is seen to by who is asked about newcomers ([`crate::links::Porter`]). `docs/internals/formats/mesh.md`, join tokens.

use core::fmt;
use core::str::FromStr;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use sha2::{Digest as _, Sha256};
use types::limits::{MESH_ADDRESSES_MAX, TEXT_LEN_MAX};
use types::{ClusterId, GroupId};
use zeroize::Zeroizing;

use super::IdentityError;
use super::join_key::Fingerprint;
use super::keypair::random;

/// What a token's text begins with.
const PREFIX: &str = "entangle_join_";
/// Version of what stands behind it.
const VERSION: u8 = 2;
/// The version of a token with the role [`Role::Member`]. Its fields are the same.
const VERSION_MEMBER: u8 = 3;
/// The version of a token with the role [`Role::Gateway`]. Its fields are the same.
const VERSION_GATEWAY: u8 = 4;
/// The version of a token whose ticket names a group and a role. Its fields are the same.
const VERSION_GROUP: u8 = 5;
/// The version of such a token that is bound to one node. The node's fingerprint follows the ticket.
const VERSION_BOUND: u8 = 6;
/// The roles that such a ticket can name, by their numbers.
const GROUP_ROLES: [Role; 2] = [Role::Node, Role::Member];
/// Put before the authority's seed to make the key that proves such tickets. With a key of their own, they admit no node
/// to the root group, not even at a build that knows no groups.
const GROUP_KEY_DOMAIN: &[u8] = b"entangle/group-token-key/v1\n";
/// Put before the authority's seed to make the key that proves gateway tokens. With a key of their own, they admit no node.
const GATEWAY_KEY_DOMAIN: &[u8] = b"entangle/gateway-token-key/v1\n";
/// The same for data-only gateway tokens. A build that would not enforce the restriction does not know this key.
const DATA_ONLY_KEY_DOMAIN: &[u8] = b"entangle/data-gateway-token-key/v1\n";
/// The start of the nonce of a data-only ticket. The token's layout stays the same, so that older gateways can use it.
const DATA_ONLY_MARK: &[u8; 8] = b"dataonly";
/// Put before the CA's seed and a fingerprint to make the key that proves the tickets for that node.
const BOUND_KEY_DOMAIN: &[u8] = b"entangle/bound-token-key/v1\n";
/// Put before the bytes to make the checksum.
const CHECK_DOMAIN: &[u8] = b"entangle/join-token-check/v1\n";
/// Put before a ticket to make the name under which its use is remembered.
const NAME_DOMAIN: &[u8] = b"entangle/join-token-name/v2\n";
/// Put before the authority's seed to make the key of the proofs.
const KEY_DOMAIN: &[u8] = b"entangle/join-token-key/v2\n";
/// Put before what a proof is of.
const PROOF_DOMAIN: &[u8] = b"entangle/join-token-proof/v2\n";
/// Bytes of the checksum.
const CHECK_LEN: usize = 4;
/// The digits of RFC 4648, section 6, in lower case.
const DIGITS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";

/// What a token is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Role {
    /// Admits one node, which then waits to be made a member.
    #[default]
    Node,
    /// Admits one node, which then asks to be made a member.
    Member,
    /// Connects any number of gateways, until it expires or is revoked.
    Gateway,
}

/// What a token is limited to, within its [`Role`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restriction {
    /// Members refuse administration through the gateways of this token.
    DataOnly,
    /// The join token admits only the node that has this key.
    Node(Fingerprint),
}

/// What the holder of a token shows: a random number, when it expires (seconds since the Unix epoch), and the proof that an
/// authority has given it out.
#[derive(Clone, PartialEq, Eq)]
pub(in crate::links) struct Ticket(Zeroizing<[u8; Ticket::LEN]>);

impl Ticket {
    pub(in crate::links) const LEN: usize = 40;
    /// Where the proof begins.
    const PROOF_AT: usize = 24;

    pub(super) fn issue(authority: &hmac::Key, cluster: ClusterId, expires_s: u64) -> Self {
        Self::with_nonce(authority, cluster, random(), expires_s)
    }

    pub(super) fn issue_for_gateway(seed: &[u8; 32], cluster: ClusterId, is_data_only: bool, expires_s: u64) -> Self {
        let mut nonce: [u8; 16] = random();
        if is_data_only {
            nonce[..DATA_ONLY_MARK.len()].copy_from_slice(DATA_ONLY_MARK);
        }
        Self::with_nonce(&gateway_proof_key(seed, is_data_only), cluster, nonce, expires_s)
    }

    /// Whether a gateway's ticket rules out administration. The proof covers this.
    pub(in crate::links) fn is_data_only(&self) -> bool {
        self.0.starts_with(DATA_ONLY_MARK)
    }

    /// A ticket whose nonce begins with a group and a role, so that the proof covers them.
    pub(super) fn issue_for_group(
        authority: &hmac::Key,
        cluster: ClusterId,
        (group, role): (GroupId, Role),
        expires_s: u64,
    ) -> Self {
        let mut nonce: [u8; 16] = random();
        nonce[..4].copy_from_slice(&group.0.to_be_bytes());
        nonce[4] = GROUP_ROLES.iter().position(|known| *known == role).map_or(u8::MAX, |number| number as u8);
        Self::with_nonce(authority, cluster, nonce, expires_s)
    }

    /// What a ticket from [`Ticket::issue_for_group`] names.
    pub(super) fn group_and_role(&self) -> Option<(GroupId, Role)> {
        let group = GroupId(u32::from_be_bytes(*self.0.first_chunk()?));
        Some((group, *GROUP_ROLES.get(usize::from(self.0[4]))?))
    }

    fn with_nonce(authority: &hmac::Key, cluster: ClusterId, nonce: [u8; 16], expires_s: u64) -> Self {
        let mut bytes = Zeroizing::new([0; Self::LEN]);
        bytes[..16].copy_from_slice(&nonce);
        bytes[16..Self::PROOF_AT].copy_from_slice(&expires_s.to_be_bytes());
        let proof = proof(authority, cluster, &bytes[..Self::PROOF_AT]);
        bytes[Self::PROOF_AT..].copy_from_slice(proof.as_slice());
        Self(bytes)
    }

    pub(in crate::links) fn from_bytes(bytes: Zeroizing<[u8; Self::LEN]>) -> Self {
        Self(bytes)
    }

    pub(in crate::links) fn as_bytes(&self) -> &[u8; Self::LEN] {
        &self.0
    }

    pub(in crate::links) fn expires_s(&self) -> u64 {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&self.0[16..Self::PROOF_AT]);
        u64::from_be_bytes(bytes)
    }

    /// Whether an authority with this key has given it out.
    pub(super) fn is_of(&self, authority: &hmac::Key, cluster: ClusterId) -> bool {
        let (content, shown) = self.0.split_at(Self::PROOF_AT);
        verify_slices_are_equal(proof(authority, cluster, content).as_slice(), shown).is_ok()
    }

    /// The start of [`Ticket::name`], by which a gateway token is revoked.
    pub(in crate::links) fn id(&self) -> u64 {
        self.name().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
    }

    /// By which its use is remembered: who reads that cannot use it.
    pub(in crate::links) fn name(&self) -> [u8; 32] {
        Sha256::new().chain_update(NAME_DOMAIN).chain_update(self.0.as_slice()).finalize().into()
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ticket(until {})", self.expires_s())
    }
}

/// The key of the proofs, made of the authority's seed: whoever keeps the authority knows a token without having seen it.
pub(super) fn proof_key(seed: &[u8; 32]) -> hmac::Key {
    let key = Sha256::new().chain_update(KEY_DOMAIN).chain_update(seed).finalize();
    hmac::Key::new(hmac::HMAC_SHA256, &key)
}

/// The key that proves gateway tokens.
pub(super) fn gateway_proof_key(seed: &[u8; 32], is_data_only: bool) -> hmac::Key {
    let domain = if is_data_only { DATA_ONLY_KEY_DOMAIN } else { GATEWAY_KEY_DOMAIN };
    let key = Sha256::new().chain_update(domain).chain_update(seed).finalize();
    hmac::Key::new(hmac::HMAC_SHA256, &key)
}

/// The key that proves tickets which name a group.
pub(super) fn group_proof_key(seed: &[u8; 32]) -> hmac::Key {
    let key = Sha256::new().chain_update(GROUP_KEY_DOMAIN).chain_update(seed).finalize();
    hmac::Key::new(hmac::HMAC_SHA256, &key)
}

/// The key that proves tickets for one node.
pub(super) fn bound_proof_key(seed: &[u8; 32], node: Fingerprint) -> hmac::Key {
    let key = Sha256::new().chain_update(BOUND_KEY_DOMAIN).chain_update(seed).chain_update(node.0).finalize();
    hmac::Key::new(hmac::HMAC_SHA256, &key)
}

fn proof(key: &hmac::Key, cluster: ClusterId, content: &[u8]) -> Zeroizing<[u8; 16]> {
    let mut context = hmac::Context::with_key(key);
    [PROOF_DOMAIN, &cluster.0, content].into_iter().for_each(|part| context.update(part));
    let mut proof = Zeroizing::new([0; 16]);
    proof.copy_from_slice(&context.sign().as_ref()[..16]);
    proof
}

/// A join token: what a newcomer needs to find the cluster, to know it, and to be let in once. Its text form is
/// [`ToString`] and [`str::parse`]; it is a secret until it was used.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    pub(super) cluster: ClusterId,
    pub(super) pin: [u8; 32],
    pub(in crate::links) ticket: Ticket,
    pub(super) role: Role,
    pub(super) group: GroupId,
    pub(super) node: Option<Fingerprint>,
    pub(super) addresses: Vec<String>,
}

/// Why a text is not a join token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It does not begin like one.
    #[error("this is not a join token: it does not begin with `{PREFIX}`")]
    NotAToken,
    /// A character, the length or the checksum is wrong.
    #[error("the join token is damaged: copy it again in full")]
    Damaged,
    /// A later version.
    #[error("the join token has version {0}, which this build does not know")]
    Version(u8),
}

impl Token {
    /// The cluster.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// What the token is for.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role
    }

    /// The group that the token admits a node to. A gateway token is good in all groups, and names the root.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// The only node that the token admits, if it is bound to one.
    #[must_use]
    pub fn node(&self) -> Option<Fingerprint> {
        self.node
    }

    /// Whether this is a gateway token that allows no administration.
    #[must_use]
    pub fn is_data_only(&self) -> bool {
        self.role == Role::Gateway && self.ticket.is_data_only()
    }

    /// The ID by which a gateway token is revoked. It is no secret.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.ticket.id()
    }

    /// Where to join, as `host:port`.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// The same token without an address, unless that is its only one.
    #[must_use]
    pub fn without_address(&self, address: &str) -> Self {
        let others: Vec<String> = self.addresses.iter().filter(|other| *other != address).cloned().collect();
        if others.is_empty() { self.clone() } else { Self { addresses: others, ..self.clone() } }
    }

    /// When it expires, in seconds since the Unix epoch.
    #[must_use]
    pub fn expires_s(&self) -> u64 {
        self.ticket.expires_s()
    }

    fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        let version = match self.role {
            _ if self.node.is_some() => VERSION_BOUND,
            Role::Node if self.group == GroupId::ROOT => VERSION,
            Role::Member if self.group == GroupId::ROOT => VERSION_MEMBER,
            Role::Gateway => VERSION_GATEWAY,
            Role::Node | Role::Member => VERSION_GROUP,
        };
        let mut bytes = Zeroizing::new(vec![version]);
        bytes.extend_from_slice(&self.cluster.0);
        bytes.extend_from_slice(&self.pin);
        bytes.extend_from_slice(self.ticket.as_bytes());
        bytes.extend(self.node.iter().flat_map(|node| node.0));
        bytes.push(u8::try_from(self.addresses.len()).expect("MESH_ADDRESSES_MAX was checked when it was made"));
        for address in &self.addresses {
            bytes.push(u8::try_from(address.len()).expect("TEXT_LEN_MAX was checked when it was made"));
            bytes.extend_from_slice(address.as_bytes());
        }
        let check = checksum(&bytes);
        bytes.extend_from_slice(&check);
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, TokenError> {
        let version = *bytes.first().ok_or(TokenError::Damaged)?;
        let (content, check) = bytes.split_last_chunk::<CHECK_LEN>().ok_or(TokenError::Damaged)?;
        if checksum(content) != *check {
            return Err(TokenError::Damaged);
        }
        let role = match version {
            VERSION => Some(Role::Node),
            VERSION_MEMBER => Some(Role::Member),
            VERSION_GATEWAY => Some(Role::Gateway),
            VERSION_GROUP | VERSION_BOUND => None,
            _ => return Err(TokenError::Version(version)),
        };
        fields(content, role).ok_or(TokenError::Damaged)
    }
}

/// Without a `role`, the ticket names the role and the group.
fn fields(content: &[u8], role: Option<Role>) -> Option<Token> {
    let (&version, rest) = content.split_first()?;
    let (cluster, rest) = rest.split_first_chunk::<16>()?;
    let (pin, rest) = rest.split_first_chunk::<32>()?;
    let (ticket, rest) = rest.split_first_chunk::<{ Ticket::LEN }>()?;
    let (node, rest) = match version {
        VERSION_BOUND => rest.split_first_chunk().map(|(node, rest)| (Some(Fingerprint(*node)), rest))?,
        _ => (None, rest),
    };
    let (&count, mut rest) = rest.split_first()?;
    let mut addresses = Vec::new();
    for _ in 0..count {
        let (&len, after) = rest.split_first()?;
        let (address, after) = after.split_at_checked(usize::from(len))?;
        addresses.push(String::from_utf8(address.to_vec()).ok()?);
        rest = after;
    }
    let ticket = Ticket(Zeroizing::new(*ticket));
    let (group, role) = role.map(|role| (GroupId::ROOT, role)).or_else(|| ticket.group_and_role())?;
    (rest.is_empty() && (1..=MESH_ADDRESSES_MAX).contains(&addresses.len())).then_some(Token {
        cluster: ClusterId(*cluster),
        pin: *pin,
        ticket,
        role,
        group,
        node,
        addresses,
    })
}

fn checksum(content: &[u8]) -> [u8; CHECK_LEN] {
    let hash = Sha256::new().chain_update(CHECK_DOMAIN).chain_update(content).finalize();
    let mut check = [0; CHECK_LEN];
    check.copy_from_slice(&hash[..CHECK_LEN]);
    check
}

/// The text: one word of lower-case letters and digits, so that it is selected, wrapped and pasted as one.
impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PREFIX)?;
        let (mut bits, mut held) = (0_u32, 0);
        for byte in self.to_bytes().iter() {
            (bits, held) = (bits << 8 | u32::from(*byte), held + 8);
            while held >= 5 {
                held -= 5;
                write!(f, "{}", char::from(DIGITS[(bits >> held & 31) as usize]))?;
            }
        }
        if held > 0 { write!(f, "{}", char::from(DIGITS[(bits << (5 - held) & 31) as usize])) } else { Ok(()) }
    }
}

impl FromStr for Token {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        // what a terminal or a mail program does to a long word is undone first
        let text: Zeroizing<String> =
            Zeroizing::new(text.chars().filter(|c| !c.is_whitespace()).map(|c| c.to_ascii_lowercase()).collect());
        let digits = text.strip_prefix(PREFIX).ok_or(TokenError::NotAToken)?;
        let mut bytes = Zeroizing::new(Vec::with_capacity(digits.len() * 5 / 8));
        let (mut bits, mut held) = (0_u32, 0);
        for digit in digits.bytes() {
            let value = DIGITS.iter().position(|known| *known == digit).ok_or(TokenError::Damaged)?;
            (bits, held) = ((bits << 5 | value as u32) & 0xfff, held + 5);
            if held >= 8 {
                held -= 8;
                bytes.push((bits >> held & 0xff) as u8);
            }
        }
        if held >= 5 || bits & ((1 << held) - 1) != 0 {
            return Err(TokenError::Damaged);
        }
        Self::from_bytes(&bytes)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token(of cluster {}, until {})", self.cluster, self.expires_s())
    }
}

/// Checks an address of the form `host:port`, as far as that can be done without looking it up.
pub(super) fn check_address(address: &str) -> Result<(), IdentityError> {
    let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).and_then(|(_, port)| port.parse().ok());
    let is_text = address.len() <= TEXT_LEN_MAX && !address.contains(char::is_whitespace);
    match port {
        Some(1_u16..) if is_text => Ok(()),
        _ => Err(IdentityError::Unusable(format!("`{address}` is not an address of the form host:port"))),
    }
}

/// The token of the vectors in `docs/internals/formats/mesh.md`: the pin in it, its text and bytes, its ticket and the name of that.
#[cfg(test)]
pub(in crate::links) fn example(cluster: ClusterId) -> ([u8; 32], (String, Vec<u8>), Ticket, [u8; 32]) {
    let key = super::keypair::Key::from_seed(Zeroizing::new(core::array::from_fn(|at| at as u8)));
    let pin = super::certificate::pin(key.public());
    let nonce = core::array::from_fn(|at| 0xa0 + at as u8);
    let ticket = Ticket::with_nonce(&proof_key(key.seed()), cluster, nonce, 1_800_003_600);
    let token = Token {
        cluster,
        pin,
        ticket: ticket.clone(),
        role: Role::Node,
        group: GroupId::ROOT,
        node: None,
        addresses: vec!["tokyo.example:7001".to_owned()],
    };
    let name = ticket.name();
    (pin, (token.to_string(), token.to_bytes().to_vec()), ticket, name)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use core::fmt::Write as _;

    use super::super::{Authority, Grant, PublicKey};
    use super::*;
    use crate::links::{Clock, RefusalKind};

    const NODE: PublicKey = PublicKey([7; 32]);

    #[test]
    fn the_proof_covers_a_restriction() {
        let (keys, clock) = (tempfile::tempdir().unwrap(), Clock::system());
        let authority = Authority::init(keys.path(), ClusterId([1; 16]), &clock).unwrap();
        let grant = Grant { addresses: vec!["a.example:9700".to_owned()], valid_s: 60 };
        let issue =
            |role, restriction| authority.issue_group_token(GroupId(2), role, Some(restriction), &grant, &clock);
        let bound = Restriction::Node(Fingerprint::of(NODE));
        assert!(issue(Role::Gateway, bound).is_err() && issue(Role::Node, Restriction::DataOnly).is_err());

        let token = issue(Role::Member, bound).unwrap();
        assert_eq!(token.to_string().parse::<Token>().unwrap(), token);
        let know = |key, now_s| authority.know(&token.ticket, key, "a", now_s).map_err(|(kind, _)| kind);
        assert_eq!(know(NODE, token.expires_s()), Ok(GroupId(2)));
        assert_eq!(know(NODE, token.expires_s() + 1), Err(RefusalKind::TokenExpired));
        assert_eq!(know(PublicKey([8; 32]), 0), Err(RefusalKind::TokenUnknown));

        let mut token = issue(Role::Gateway, Restriction::DataOnly).unwrap();
        assert!(token.is_data_only() && authority.check_gateway(&token.ticket, 0).is_ok());
        // The check of a member that knows no restriction.
        assert!(!token.ticket.is_of(&gateway_proof_key(&authority.seed(), false), token.cluster));
        token.ticket.0[0] ^= 1;
        assert_eq!(authority.check_gateway(&token.ticket, 0), Err(RefusalKind::TokenUnknown));
    }

    #[test]
    fn restricted_tickets_have_the_documented_bytes() {
        let (seed, cluster) = (core::array::from_fn(|at| at as u8), ClusterId(core::array::from_fn(|at| at as u8)));
        let bound = (bound_proof_key(&seed, Fingerprint::of(NODE)), &[0, 0, 0, 2, 1][..]);
        for (key, start) in [bound, (gateway_proof_key(&seed, true), &DATA_ONLY_MARK[..])] {
            let nonce = core::array::from_fn(|at| start.get(at).copied().unwrap_or(0xa0 + at as u8));
            let ticket = hex::encode(Ticket::with_nonce(&key, cluster, nonce, 1_800_003_600).as_bytes());
            assert!(include_str!("../../../../../../docs/internals/formats/mesh.md").contains(&ticket), "{ticket}");
        }
    }

    #[test]
    fn the_ticket_of_a_group_has_the_documented_bytes() {
        let counting = |first: u8| core::array::from_fn::<u8, 16, _>(|at| first + at as u8);
        let mut nonce = counting(0xa0);
        nonce[..5].copy_from_slice(&[0, 0, 0, 2, 1]);
        let key = group_proof_key(&core::array::from_fn(|at| at as u8));
        let ticket = Ticket::with_nonce(&key, ClusterId(counting(0)), nonce, 1_800_003_600);
        assert_eq!(ticket.group_and_role(), Some((GroupId(2), Role::Member)));
        let mut line = "ticket    ".to_owned();
        ticket.as_bytes().iter().for_each(|byte| write!(line, "{byte:02x}").unwrap());
        assert!(include_str!("../../../../../../docs/internals/formats/groups-exchange.md").contains(&line), "{line}");
    }

    #[test]
    fn a_token_is_valid_only_for_its_group() {
        let (keys, clock) = (tempfile::tempdir().unwrap(), Clock::system());
        let authority = Authority::init(keys.path(), ClusterId([1; 16]), &clock).unwrap();
        let grant = Grant { addresses: vec!["a.example:9700".to_owned()], valid_s: 60 };
        for (group, role) in [(1, Role::Member), (2, Role::Node), (3, Role::Member)] {
            let issued = authority.issue_group_token(GroupId(group), role, None, &grant, &clock).unwrap();
            let mut token: Token = issued.to_string().parse().unwrap();
            assert_eq!((token.group(), token.role()), (GroupId(group), role));
            assert_eq!(authority.know(&token.ticket, NODE, "a", clock.now_s()), Ok(GroupId(group)));
            token.ticket.0[3] ^= 4;
            assert_eq!(
                authority.know(&token.ticket, NODE, "a", clock.now_s()).unwrap_err().0,
                RefusalKind::TokenUnknown
            );
        }
    }
}
