//! What a node knows of its cluster, as it stands in `cluster.toml` of the keys folder: itself, and the nodes that it has
//! heard of. `docs/internals/formats/keys.md` describes the file.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use node::{GroupConfig, Node};
use toml::{Table, Value};
use types::command::Member;
use types::state::ReadError;
use types::{ClusterId, ReplicaId};

use super::{ClusterError, FormatError};

/// Name of the file in the keys folder.
const FILE: &str = "cluster.toml";
/// Version of the file, and of what is said when a node joins.
pub(super) const FORMAT: i64 = 1;
/// The longest name, region or address that is taken from others.
const TEXT_LEN_MAX: usize = 255;
/// The most nodes that are remembered.
const NODES_MAX: usize = 256;
/// The most that are remembered of those that have left, beside founders: one that was away then is told so.
const DEPARTED_MAX: usize = 32;

/// What is known of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Record {
    /// The region of this node, if it was told one when it was made.
    pub(crate) region: Option<String>,
    /// Whether the node has been served, and so has a data folder that is not empty.
    pub(crate) served: bool,
    /// Whether the node asks to be made a member, as long as it is none.
    pub(crate) requests_membership: bool,
    /// All nodes that are known, this one among them, in rising replica order.
    pub(crate) nodes: Vec<KnownNode>,
    pub(crate) origin: Origin,
}

/// What a node of a group other than the root is told when it joins. Empty in the root.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Origin {
    /// The mesh addresses of the root's members.
    pub(crate) root: Vec<String>,
    /// The name of the token of the group's first node. The root has recorded its use, so the group's catalog has not.
    pub(crate) first_token: Option<[u8; 32]>,
}

impl Origin {
    pub(super) fn of(table: &Table) -> Result<Self, FormatError> {
        let addresses = table.get("root").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
        let address = |value: &Value| value.as_str().filter(|text| is_text(text)).map(str::to_owned);
        let root = addresses.iter().take(NODES_MAX).map(address).collect::<Option<_>>();
        let first_token = table.contains_key("first_token").then(|| key_of(table, "first_token")).transpose()?;
        Ok(Self { root: root.ok_or(FormatError::Text("root"))?, first_token })
    }

    pub(super) fn to_text(&self) -> String {
        let addresses: Vec<String> = self.root.iter().map(|address| quoted(address)).collect();
        let root = (!addresses.is_empty()).then(|| format!("root = [{}]\n", addresses.join(", ")));
        let first_token = self.first_token.map(|name| format!("first_token = \"{}\"\n", hex::encode(name)));
        root.into_iter().chain(first_token).collect()
    }
}

/// Which nodes are members of the group now, and which were.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Standing {
    pub(crate) members: Vec<ReplicaId>,
    pub(crate) departed: BTreeSet<ReplicaId>,
}

impl Standing {
    /// As a node knows it.
    pub(crate) fn of(node: &Node) -> Result<Self, ReadError> {
        Ok(Self { members: node.membership().members.clone(), departed: node.departed()? })
    }
}

/// A node of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct KnownNode {
    pub(crate) replica: ReplicaId,
    pub(crate) name: String,
    pub(crate) region: String,
    /// Its signing key.
    pub(crate) key: [u8; 32],
    /// How its mesh is reached: `host:port`. Without, it has to dial the others.
    pub(crate) mesh: Option<String>,
    /// Whether it is a member of the group as it was founded.
    pub(crate) founder: bool,
}

impl Record {
    /// The record of a node that has not been served yet.
    pub(crate) fn new(region: Option<String>, nodes: Vec<KnownNode>) -> Self {
        Self { region, served: false, requests_membership: false, nodes, origin: Origin::default() }
    }

    /// Reads that of a keys folder; `None` if there is none: the node is of no cluster that has others.
    pub(crate) fn read(keys: &Path) -> Result<Option<Self>, ClusterError> {
        let path = path_in(keys);
        let text = match files::read_text(&path) {
            Ok(text) => text,
            Err(missing) if missing.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(ClusterError::Read(path, error)),
        };
        Self::parse(&text).map(Some).map_err(|error| ClusterError::Record(path, error))
    }

    fn parse(text: &str) -> Result<Self, FormatError> {
        let table = table_of(text)?;
        Ok(Self {
            region: table.get("region").and_then(Value::as_str).map(str::to_owned),
            served: table.get("served").and_then(Value::as_bool).unwrap_or(false),
            requests_membership: table.get("requests_membership").and_then(Value::as_bool).unwrap_or(false),
            nodes: nodes_of(&table)?,
            origin: Origin::of(&table)?,
        })
    }

    /// Writes it durably, in place of what was there.
    pub(crate) fn write(&self, keys: &Path) -> Result<(), ClusterError> {
        let mut text = format!(
            "# What this node knows of its cluster. Written by Entangle; docs/internals/formats/keys.md.\nformat = {FORMAT}\n"
        );
        if let Some(region) = &self.region {
            text.push_str(&format!("region = {}\n", quoted(region)));
        }
        if self.served {
            text.push_str("served = true\n");
        }
        if self.requests_membership {
            text.push_str("requests_membership = true\n");
        }
        text.push_str(&self.origin.to_text());
        text.push_str(&nodes_text(&self.nodes));
        write_privately(&path_in(keys), &text)
    }

    /// Takes over what is said of other nodes than `own`, and forgets those that nobody needs to know any more: of those that
    /// have left all but the newest, and where there are too many all the same, those that have waited longest to become
    /// members. Whoever has left is not dialled. Founders stay: the group is known by them.
    pub(crate) fn update(&mut self, own: ReplicaId, said: impl IntoIterator<Item = KnownNode>, group: &Standing) {
        let mut nodes: BTreeMap<ReplicaId, KnownNode> =
            self.nodes.drain(..).map(|known| (known.replica, known)).collect();
        for node in said.into_iter().filter(|node| node.replica != own) {
            let founder = nodes.get(&node.replica).is_some_and(|known| known.founder);
            nodes.insert(node.replica, KnownNode { founder, ..node });
        }
        let has_left = |node: &KnownNode| node.replica != own && group.departed.contains(&node.replica);
        nodes.values_mut().filter(|node| has_left(node)).for_each(|node| node.mesh = None);
        let oldest = |nodes: &BTreeMap<_, _>, is_meant: &dyn Fn(&KnownNode) -> bool| -> Vec<ReplicaId> {
            let may_go = nodes.values().filter(|node: &&KnownNode| !node.founder && node.replica != own);
            may_go.filter(|node| is_meant(node)).map(|node| node.replica).collect()
        };
        let left = oldest(&nodes, &has_left);
        for gone in &left[..left.len().saturating_sub(DEPARTED_MAX)] {
            nodes.remove(gone);
        }
        let waiting = oldest(&nodes, &|node| !has_left(node) && !group.members.contains(&node.replica));
        let excess = nodes.len().saturating_sub(NODES_MAX);
        for gone in waiting.iter().take(excess) {
            nodes.remove(gone);
        }
        self.nodes = nodes.into_values().collect();
    }

    /// What a newcomer needs to know: the founders, the members, and itself. It is told of others once it is linked.
    pub(crate) fn for_newcomer(&self, newcomer: ReplicaId, group: &Standing) -> Vec<KnownNode> {
        let is_needed =
            |node: &&KnownNode| node.founder || node.replica == newcomer || group.members.contains(&node.replica);
        self.nodes.iter().filter(is_needed).cloned().collect()
    }

    /// The group as it was founded, for the replica that this node is.
    pub(crate) fn group(&self, cluster: ClusterId, replica: ReplicaId) -> GroupConfig {
        let founders = self.nodes.iter().filter(|node| node.founder);
        let members: Vec<Member> = founders.map(|node| node.member(cluster)).collect();
        let faults = u32::try_from(members.len().saturating_sub(1) / 2).unwrap_or(0);
        GroupConfig { cluster, replica, members, faults }
    }

    /// A node by its replica.
    pub(crate) fn node(&self, replica: ReplicaId) -> Option<&KnownNode> {
        self.nodes.iter().find(|known| known.replica == replica)
    }
}

impl KnownNode {
    /// As the group knows it.
    pub(crate) fn member(&self, cluster: ClusterId) -> Member {
        Member { replica: self.replica, name: Member::name_of(cluster, self.replica), key: self.key }
    }
}

fn path_in(keys: &Path) -> PathBuf {
    keys.join(FILE)
}

/// Writes a file whole or not at all, readable by its owner only.
pub(crate) fn write_privately(path: &Path, text: &str) -> Result<(), ClusterError> {
    files::write_private(path, text).map_err(|error| ClusterError::Write(path.to_owned(), error))
}

/// Parses a document and checks its format version.
pub(super) fn table_of(text: &str) -> Result<Table, FormatError> {
    let table: Table =
        text.parse().map_err(|error: toml::de::Error| FormatError::Syntax(error.message().to_owned()))?;
    match table.get("format").and_then(Value::as_integer) {
        Some(FORMAT) => Ok(table),
        Some(other) => Err(FormatError::Version(other)),
        None => Err(FormatError::Missing("format")),
    }
}

/// A text that is not too long and has nothing in it that could deceive who reads it.
pub(super) fn text_of(table: &Table, name: &'static str) -> Result<String, FormatError> {
    let text = table.get(name).and_then(Value::as_str).ok_or(FormatError::Missing(name))?;
    if is_text(text) { Ok(text.to_owned()) } else { Err(FormatError::Text(name)) }
}

fn is_text(text: &str) -> bool {
    (1..=TEXT_LEN_MAX).contains(&text.len()) && !text.chars().any(|c| c.is_control() || c.is_whitespace())
}

pub(super) fn optional(table: &Table, name: &'static str) -> Result<Option<String>, FormatError> {
    if table.contains_key(name) { text_of(table, name).map(Some) } else { Ok(None) }
}

/// 32 bytes in hex.
pub(super) fn key_of(table: &Table, name: &'static str) -> Result<[u8; 32], FormatError> {
    let digits = table.get(name).and_then(Value::as_str).ok_or(FormatError::Key(name))?;
    let mut key = [0; 32];
    hex::decode_to_slice(digits, &mut key).map_err(|_| FormatError::Key(name))?;
    Ok(key)
}

pub(super) fn nodes_of(table: &Table) -> Result<Vec<KnownNode>, FormatError> {
    let nodes = table.get("node").and_then(Value::as_array).ok_or(FormatError::Missing("nodes"))?;
    if nodes.len() > NODES_MAX {
        return Err(FormatError::TooManyNodes(NODES_MAX));
    }
    let mut found = nodes.iter().map(node_of).collect::<Result<Vec<_>, _>>()?;
    found.sort_by_key(|node| node.replica);
    if found.windows(2).any(|pair| pair[0].replica == pair[1].replica) {
        return Err(FormatError::DuplicateReplica);
    }
    Ok(found)
}

fn node_of(value: &Value) -> Result<KnownNode, FormatError> {
    let table = value.as_table().ok_or(FormatError::Missing("table for a node"))?;
    let replica = table.get("replica").and_then(Value::as_integer).and_then(|number| u32::try_from(number).ok());
    Ok(KnownNode {
        replica: ReplicaId(replica.ok_or(FormatError::Missing("replica for a node"))?),
        name: text_of(table, "name")?,
        region: text_of(table, "region")?,
        key: key_of(table, "key")?,
        mesh: optional(table, "mesh")?,
        founder: table.get("founder").and_then(Value::as_bool).unwrap_or(false),
    })
}

pub(super) fn nodes_text(nodes: &[KnownNode]) -> String {
    let one = |node: &KnownNode| {
        format!(
            "\n[[node]]\nreplica = {}\nname = {}\nregion = {}\nkey = \"{}\"\n{}founder = {}\n",
            node.replica,
            quoted(&node.name),
            quoted(&node.region),
            hex::encode(node.key),
            mesh_line(node.mesh.as_deref()),
            node.founder
        )
    };
    nodes.iter().map(one).collect()
}

/// Nothing where there is no address.
pub(super) fn mesh_line(mesh: Option<&str>) -> String {
    mesh.map(|mesh| format!("mesh = {}\n", quoted(mesh))).unwrap_or_default()
}

/// As a TOML string.
pub(super) fn quoted(text: &str) -> String {
    Value::String(text.to_owned()).to_string()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn node(replica: u32) -> KnownNode {
        KnownNode {
            replica: ReplicaId(replica),
            name: format!("node-{replica}"),
            region: "us-east4".to_owned(),
            key: [replica as u8; 32],
            mesh: (replica != 3).then(|| format!("node-{replica}.example:9700")),
            founder: replica == 1,
        }
    }

    #[test]
    fn it_is_private_and_reads_back() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(Record::read(folder.path()).unwrap(), None);
        let origin = Origin { root: vec!["a.example:1".to_owned(), "[::1]:2".to_owned()], first_token: Some([9; 32]) };
        let mut record = Record { requests_membership: true, origin, ..Record::new(None, vec![node(1)]) };
        let moved = KnownNode { mesh: Some("moved.example:1".to_owned()), ..node(2) };
        record.update(ReplicaId(1), [node(3), node(2), moved], &Standing::default());
        record.write(folder.path()).unwrap();
        let path = path_in(folder.path());
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(Record::read(folder.path()).unwrap(), Some(record.clone()));
        assert_eq!(record.nodes.iter().map(|node| node.replica.0).collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!(record.node(ReplicaId(2)).unwrap().mesh.as_deref(), Some("moved.example:1"));
        let text = fs::read_to_string(&path).unwrap();
        for (from, to, complaint) in [
            ("format = 1", "format = 2", "has format 2, and this build reads 1"),
            ("replica = 2", "replica = 1", "names a replica twice"),
            ("name = \"node-1\"", "name = \"a\\nb\"", "has a name that cannot be used"),
            (&hex::encode([1; 32])[..], "01", "has no key of 64 hex digits"),
        ] {
            fs::write(&path, text.replace(from, to)).unwrap();
            let refused = Record::read(folder.path()).unwrap_err().to_string();
            assert!(refused.contains(complaint) && refused.contains("cluster.toml"), "{refused}");
        }
    }

    #[test]
    fn a_cluster_that_has_replaced_its_nodes_for_years_fits_into_a_record_and_a_welcome() {
        const EVER: u32 = 10_000;
        let members: Vec<ReplicaId> = (EVER - 40..EVER - 8).map(ReplicaId).collect();
        // Those before them have left; those behind them have joined and wait.
        let group = Standing { departed: (1..EVER - 40).map(ReplicaId).collect(), members };
        let long = |replica: u32| KnownNode {
            name: "n".repeat(63),
            region: "r".repeat(TEXT_LEN_MAX),
            mesh: Some("m".repeat(TEXT_LEN_MAX)),
            ..node(replica)
        };
        let mut record = Record::new(None, vec![long(1)]);
        record.update(ReplicaId(EVER - 9), (2..=EVER).map(long), &group);
        let known: Vec<u32> = record.nodes.iter().map(|node| node.replica.0).collect();
        assert_eq!(known.len(), 1 + DEPARTED_MAX + 32 + 9 - 1, "{known:?}");
        assert!(record.node(ReplicaId(1)).unwrap().founder, "the group is known by it");
        assert!(record.nodes.iter().all(|node| node.mesh.is_none() == group.departed.contains(&node.replica)));
        let told = record.for_newcomer(ReplicaId(EVER), &group);
        assert_eq!(told.len(), 1 + 31 + 1);
        assert!(nodes_text(&told).len() + 1024 < types::limits::MESH_WELCOME_LEN_MAX);
        // Many that joined and were never made members.
        record.update(ReplicaId(EVER - 9), (EVER + 1..EVER + 1000).map(long), &group);
        assert_eq!(record.nodes.len(), NODES_MAX);
        assert!(group.members.iter().filter(|member| member.0 != EVER - 9).all(|of| record.node(*of).is_some()));
        assert!(record.node(ReplicaId(EVER + 999)).is_some(), "the newest are known");
    }
}
