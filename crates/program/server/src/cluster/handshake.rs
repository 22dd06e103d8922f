//! The two messages of a join: the node's introduction and the cluster's welcome. `docs/internals/formats/mesh.md`, joining.

use node::FirstStart;
use node::keys::RotatedKeys;
use node::kms::seal::Policy;
use toml::{Table, Value};
use types::ReplicaId;
use zeroize::Zeroizing;

use super::FormatError;
use super::record::{
    FORMAT, KnownNode, Origin, key_of, mesh_line, nodes_of, nodes_text, optional, quoted, table_of, text_of,
};

/// The newcomer inherits no seal, because it has one or its settings rule one out.
pub(super) const OWN_SEAL: &str = "own";

/// How a newcomer introduces itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Introduction {
    /// Its signing key.
    pub(super) key: [u8; 32],
    pub(super) region: String,
    /// How its mesh is reached, if it can be dialled.
    pub(super) mesh: Option<String>,
    /// The newest cluster version that its build supports; 0 if that build does not say.
    pub(super) cluster_version: u32,
    /// The node was restored from a backup of another group and has this number. It wants only the cluster's keys.
    pub(super) restores: Option<ReplicaId>,
    /// The restored node asks which backup the root expects of its group.
    pub(super) wants_part: bool,
    /// [`OWN_SEAL`], or else the kind of its key service.
    pub(super) seal: Option<String>,
}

impl Introduction {
    pub(super) fn to_text(&self) -> String {
        let restores = self.restores.map(|replica| format!("restores = {replica}\n")).unwrap_or_default();
        let part = if self.wants_part { "wants_part = true\n" } else { "" };
        let seal = self.seal.as_deref().map(|kind| format!("seal = {}\n", quoted(kind))).unwrap_or_default();
        format!(
            "format = {FORMAT}\nkey = \"{}\"\nregion = {}\ncluster_version = {}\n{}{restores}{part}{seal}",
            hex::encode(self.key),
            quoted(&self.region),
            self.cluster_version,
            mesh_line(self.mesh.as_deref())
        )
    }

    pub(super) fn parse(bytes: &[u8]) -> Result<Self, FormatError> {
        let table = table(bytes)?;
        let number = |name: &'static str| {
            let parse = |value: &Value| value.as_integer().and_then(|number| u32::try_from(number).ok());
            table.get(name).map(|value| parse(value).ok_or(FormatError::Text(name))).transpose()
        };
        Ok(Self {
            key: key_of(&table, "key")?,
            region: text_of(&table, "region")?,
            mesh: optional(&table, "mesh")?,
            cluster_version: number("cluster_version")?.unwrap_or(0),
            restores: number("restores")?.map(ReplicaId),
            wants_part: table.get("wants_part").and_then(Value::as_bool).unwrap_or(false),
            seal: optional(&table, "seal")?,
        })
    }
}

/// What the cluster tells a newcomer.
pub(super) struct Welcome {
    /// The key under which secrets are sealed.
    pub(super) cluster_key: Zeroizing<[u8; 32]>,
    /// The key of the authority, for the newcomer to keep.
    pub(super) authority_key: Zeroizing<[u8; 32]>,
    /// The keys that rotations have added.
    pub(super) rotated_keys: RotatedKeys,
    /// Whether the newcomer has the name of a member, whose place it is to take.
    pub(super) replaces_member: bool,
    /// All nodes, the newcomer among them.
    pub(super) nodes: Vec<KnownNode>,
    pub(super) origin: Origin,
    /// Only for a restored node.
    pub(super) first_start: FirstStart,
    /// The seal of the admitting member.
    pub(super) seal: Option<Policy>,
}

impl Welcome {
    pub(super) fn to_text(&self) -> Zeroizing<String> {
        let key = Zeroizing::new(hex::encode(self.cluster_key.as_slice()));
        let nodes = nodes_text(&self.nodes);
        let authority = Zeroizing::new(hex::encode(self.authority_key.as_slice()));
        let (key, authority) = (key.as_str(), authority.as_str());
        let mut text =
            Zeroizing::new(format!("format = {FORMAT}\ncluster_key = \"{key}\"\nauthority_key = \"{authority}\"\n"));
        if !self.rotated_keys.is_empty() {
            text.extend(["rotated_keys = '''\n", &self.rotated_keys.to_text(), "'''\n"]);
        }
        if let Some(Policy { key, recovery }) = &self.seal {
            text.push_str(&format!("seal_key = {}\nseal_recovery = \"{recovery}\"\n", quoted(key)));
        }
        if self.replaces_member {
            text.push_str("replaces_member = true\n");
        }
        if self.first_start.is_quarantined {
            text.push_str("quarantined = true\n");
        }
        if !self.first_start.running_groups.is_empty() {
            text.extend(["groups = \"", &hex::encode(&self.first_start.running_groups), "\"\n"]);
        }
        text.push_str(&self.origin.to_text());
        text.push_str(&nodes);
        text
    }

    pub(super) fn parse(bytes: &[u8]) -> Result<Self, FormatError> {
        let table = table(bytes)?;
        let rotated_keys = match table.get("rotated_keys") {
            None => RotatedKeys::default(),
            Some(text) => text.as_str().and_then(RotatedKeys::parse).ok_or(FormatError::Key("rotated_keys"))?,
        };
        let groups = table.get("groups").and_then(Value::as_str).unwrap_or_default();
        let first_start = FirstStart {
            is_quarantined: table.get("quarantined").and_then(Value::as_bool).unwrap_or(false),
            is_isolated: false,
            running_groups: hex::decode(groups).map_err(|_| FormatError::Text("groups"))?,
        };
        let text = |name: &str| table.get(name).and_then(Value::as_str);
        let seal = text("seal_key").map(|key| Policy::parse(key, text("seal_recovery").unwrap_or_default()));
        Ok(Self {
            seal: seal.transpose().map_err(|_| FormatError::Text("seal_key"))?,
            rotated_keys,
            first_start,
            replaces_member: table.get("replaces_member").and_then(Value::as_bool).unwrap_or(false),
            cluster_key: Zeroizing::new(key_of(&table, "cluster_key")?),
            authority_key: Zeroizing::new(key_of(&table, "authority_key")?),
            nodes: nodes_of(&table)?,
            origin: Origin::of(&table)?,
        })
    }
}

fn table(bytes: &[u8]) -> Result<Table, FormatError> {
    table_of(std::str::from_utf8(bytes).map_err(|_| FormatError::NotText)?)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn what_is_said_is_understood() {
        let introduction = Introduction {
            key: [7; 32],
            region: "us-east4".into(),
            mesh: Some("b.example:9700".into()),
            cluster_version: 6,
            restores: Some(ReplicaId(200_004)),
            wants_part: true,
            seal: Some("aws".into()),
        };
        assert_eq!(Introduction::parse(introduction.to_text().as_bytes()).unwrap(), introduction);
        let node = KnownNode {
            replica: ReplicaId(1),
            name: "node-1".into(),
            region: "us-east4".into(),
            key: [1; 32],
            mesh: None,
            founder: true,
        };
        let (cluster_key, authority_key) = (Zeroizing::new([9; 32]), Zeroizing::new([8; 32]));
        let welcome = Welcome {
            cluster_key,
            authority_key,
            rotated_keys: RotatedKeys::default(),
            replaces_member: true,
            seal: None,
            nodes: vec![node.clone()],
            origin: Origin { root: vec!["a.example:9700".into()], first_token: Some([5; 32]) },
            first_start: FirstStart { is_quarantined: true, is_isolated: false, running_groups: vec![0x80] },
        };
        let heard = Welcome::parse(welcome.to_text().as_bytes()).unwrap();
        assert!(heard.replaces_member && heard.origin == welcome.origin && heard.first_start == welcome.first_start);
        assert_eq!((*heard.cluster_key, *heard.authority_key, heard.nodes), ([9; 32], [8; 32], vec![node]));
    }

    #[test]
    fn nonsense_is_refused() {
        for nonsense in [&b"\xff"[..], b"", b"format = 2", b"format = 1\nkey = \"00\"", b"key = 1"] {
            assert!(Introduction::parse(nonsense).is_err() && Welcome::parse(nonsense).is_err(), "{nonsense:?}");
        }
    }
}
