//! The cluster file: one configuration file for all members, from which each host takes its settings. `docs/cluster.md`
//! describes it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use api::backups::Schedule;
use client::Endpoint;
use md5::{Digest as _, Md5};
use mesh::links::identity::check_name;
use node::MemberRole;
use server::cluster::DEFAULT_PORT;
use toml::de::DeTable;
use toml::{Table, Value};
use types::limits::MEMBERS_MAX;

use super::file::{self, Content};
use super::{Layer, Origin, Sourced, backup_section, parse};
use crate::exit::Failure;

/// The table that makes a file a cluster file.
pub(super) const MEMBERS: &str = "members";
/// The keys of a cluster file that are not settings of a node.
pub(super) const KEYS: [&str; 4] = [MEMBERS, "endpoint", "tls", "backup"];
/// The same in the table of a member.
pub(super) const ADDRESS: &str = "address";

const PRIVATE_CA: &str = "private-ca";
const DEFAULT_DATA: &str = "/var/lib/entangle/data";
const S3_PORT: u16 = 9000;
const ADMIN_PORT: u16 = 9600;
/// Settings that a cluster file must not have, and why.
const EXCLUDED: [(&str, &str); 5] = [
    ("name", "a member has the name of its entry in [members]"),
    ("mesh.advertise", "a member is reached at its `address`"),
    ("join", "the file holds no secret, so give the token to `entangle up`"),
    ("bootstrap", "`entangle up` creates the cluster"),
    ("standalone", "a member never runs without its cluster"),
];
/// Settings that are relative to the file. A command in another directory would otherwise take the host for an empty one.
const PATHS: [&str; 20] = [
    "data",
    "keys",
    "disks",
    "qkd.ca",
    "qkd.pin",
    "qkd.cert",
    "qkd.key",
    "s3.access_log",
    "s3.tls_cert",
    "s3.tls_key",
    "admin.tls_cert",
    "admin.tls_key",
    "admin.oidc_secret_file",
    "admin.oidc_ca",
    "website.tls_cert",
    "website.tls_key",
    "vault.credentials",
    "kms.ca",
    "kms.credentials",
    "seal.recovery_file",
];

/// A valid cluster file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ClusterFile {
    pub(crate) path: PathBuf,
    /// The URL that clients use.
    pub(crate) endpoint: Option<Endpoint>,
    /// In the order of the file. At least one is a full member.
    pub(crate) members: Vec<Member>,
    /// The table `[backup]`.
    pub(crate) backup: Option<Schedule>,
    tls: Tls,
    /// The settings of all members.
    shared: Layer,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) region: String,
    /// The `host:port` of its mesh.
    pub(crate) address: String,
    pub(crate) role: MemberRole,
    /// They override the shared ones.
    settings: Layer,
}

/// Where the S3 and admin ports get their certificates.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Tls {
    Off,
    /// The members issue them.
    PrivateCa,
    /// The paths as they are written.
    Files {
        cert: String,
        key: String,
        ca: Option<String>,
    },
}

/// Short hashes of what a file says, whatever its comments and layout. They detect slips, not forgery.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Digest {
    pub(crate) members: u32,
    pub(crate) settings: u32,
}

impl ClusterFile {
    /// Reads the text of a file that is, or will be, at `path`.
    pub(crate) fn from_text(text: &str, path: &Path) -> Result<Self, Failure> {
        match file::parse(text, path)? {
            Content::Cluster(file) => Ok(*file),
            Content::Node(_) => Err(Failure::usage(format!(
                "{} is not a cluster file, because it has no table [members]; docs/cluster.md describes the file",
                path.display()
            ))),
        }
    }

    /// `table` is the parsed `text`.
    pub(super) fn parse(text: &str, mut table: Table, path: &Path) -> Result<Self, Failure> {
        let invalid = |reason: String| Failure::usage(format!("{}: {reason}", path.display()));
        let [members, endpoint, tls, backup] = KEYS.map(|key| table.remove(key));
        let shared = file::settings_of(&table, None, path)?;
        refuse_excluded(&shared).map_err(invalid)?;
        if let Some(key) = ["region", "role"].into_iter().find(|key| shared.contains_key(key)) {
            return Err(invalid(format!("move the key {key} to each member in [members]")));
        }
        let Some(Value::Table(members)) = members else {
            return Err(invalid(
                "members must be a table; write [members], and then a line for each member".to_owned(),
            ));
        };
        let positions = member_positions(text);
        let members = members.into_iter().map(|(name, entry)| Member::parse(name, entry, path));
        let mut members = members.collect::<Result<Vec<_>, _>>()?;
        members.sort_by_key(|member| positions.get(&member.name).copied());
        check_members(&members).map_err(invalid)?;
        let endpoint = endpoint.as_ref().map(parse_endpoint).transpose().map_err(invalid)?;
        let backup = backup.map(|table| backup_section::parse(table, &members)).transpose().map_err(invalid)?;
        let tls = Tls::parse(tls).map_err(invalid)?;
        let file = Self { path: path.to_owned(), endpoint, members, backup, tls, shared };
        let store = file.backup.as_ref().and_then(|backup| backup.store_endpoint.as_ref()?.parse::<Endpoint>().ok());
        if store.is_some_and(|store| file.serves(&store)) {
            let reason = "backup.store_endpoint is this cluster, so its backups would be lost with it";
            return Err(invalid(format!("{reason}; name another store")));
        }
        Ok(file)
    }

    pub(crate) fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name == name)
    }

    /// The only member that may create the cluster, so that two hosts never create one each.
    pub(crate) fn first_member(&self) -> &Member {
        self.members.iter().find(|member| member.role == MemberRole::Full).expect("`parse` requires a full member")
    }

    /// The certificates that verify the members' ports, if the file names any.
    pub(crate) fn ca(&self) -> Option<PathBuf> {
        match &self.tls {
            Tls::Files { ca, .. } => ca.as_deref().map(|ca| self.resolve(ca)),
            Tls::Off | Tls::PrivateCa => None,
        }
    }

    pub(crate) fn digest(&self) -> Digest {
        let mut members = Vec::new();
        let mut settings = vec![self.endpoint.as_ref().map(Endpoint::to_string).unwrap_or_default()];
        let lines = |layer: &Layer| layer.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>();
        match &self.tls {
            Tls::Off => {}
            Tls::PrivateCa => settings.push(PRIVATE_CA.to_owned()),
            Tls::Files { cert, key, ca } => {
                settings.extend([cert.clone(), key.clone(), ca.clone().unwrap_or_default()]);
            }
        }
        let backup = self.backup.iter().flat_map(backup_section::entries);
        settings.extend(backup.filter_map(|(key, value)| Some(format!("backup.{key}={}", value?))));
        settings.extend(lines(&self.shared));
        for Member { name, region, address, role, settings: own } in &self.members {
            members.push(format!("{name} {region} {address} {}", role_name(*role)));
            settings.extend(lines(own).into_iter().map(|line| format!("{name}.{line}")));
        }
        let hash = |lines: &[String]| {
            let hash = Md5::digest(lines.join("\n"));
            u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
        };
        Digest { members: hash(&members), settings: hash(&settings) }
    }

    /// The settings of each member.
    pub(crate) fn all_settings(&self) -> Vec<Layer> {
        self.members.iter().map(|member| self.layer(Some(member))).collect()
    }

    /// The settings of a member, or those that all share.
    pub(super) fn layer(&self, member: Option<&Member>) -> Layer {
        let mut layer = Layer::from([("data", DEFAULT_DATA.to_owned()), ("standalone", "false".to_owned())]);
        if let Tls::Files { cert, key, .. } = &self.tls {
            layer.extend([("s3.tls_cert", cert.clone()), ("s3.tls_key", key.clone())]);
            layer.extend([("admin.tls_cert", cert.clone()), ("admin.tls_key", key.clone())]);
        }
        if self.tls == Tls::PrivateCa {
            layer.insert("private_ca.enabled", "true".to_owned());
        }
        layer.extend(self.domain().map(|domain| ("s3.domains", domain.to_owned())));
        if let Some(member) = member {
            let ip = member.listen_ip();
            layer.extend([
                ("name", member.name.clone()),
                ("region", member.region.clone()),
                ("role", role_name(member.role).to_owned()),
                ("mesh.advertise", member.address.clone()),
                ("s3.listen", SocketAddr::new(ip, S3_PORT).to_string()),
            ]);
            // Without HTTPS, the console's sign-in stays on this host.
            if self.tls != Tls::Off || ip.is_loopback() {
                layer.insert("admin.listen", SocketAddr::new(ip, ADMIN_PORT).to_string());
            }
            if member.address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback()) {
                layer.insert("mesh.listen", member.address.clone());
            }
        }
        layer.extend(self.shared.clone());
        layer.extend(member.into_iter().flat_map(|member| member.settings.clone()));
        // A load balancer that passes TLS through shows the members' certificates under the endpoint's name.
        if let Some(endpoint) = self.endpoint.as_ref().filter(|_| self.tls == Tls::PrivateCa) {
            let others = layer.remove("private_ca.names").filter(|names| !names.is_empty());
            let names: Vec<String> = others.into_iter().chain([endpoint.host().to_owned()]).collect();
            layer.insert("private_ca.names", names.join(","));
        }
        for (key, text) in layer.iter_mut().filter(|(key, text)| PATHS.contains(key) && !text.is_empty()) {
            let paths = if *key == "disks" { text.split(',').map(str::trim).collect() } else { vec![text.as_str()] };
            let paths = paths.into_iter().filter(|path| !path.is_empty());
            *text = paths.map(|path| self.resolve(path).display().to_string()).collect::<Vec<_>>().join(",");
        }
        layer
    }

    /// The endpoint's host as a domain for virtual-hosted requests, unless a member's name would then be read as a bucket.
    fn domain(&self) -> Option<&str> {
        let host = self.endpoint.as_ref()?.host();
        let is_below = |member: &Member| host_of(&member.address).to_ascii_lowercase().ends_with(&format!(".{host}"));
        (is_host_name(host) && !host.contains('_') && !self.members.iter().any(is_below)).then_some(host)
    }

    /// Whether a URL is the cluster's endpoint, or the S3 port of a member.
    fn serves(&self, url: &Endpoint) -> bool {
        let is_at = |host: &str, port: u16| host.eq_ignore_ascii_case(url.host()) && port == url.port();
        let is_member = |member: &Member| {
            let listen = self.layer(Some(member)).get("s3.listen").and_then(|text| text.parse::<SocketAddr>().ok());
            listen.is_some_and(|listen| is_at(host_of(&member.address), listen.port()))
        };
        self.endpoint.as_ref().is_some_and(|own| is_at(own.host(), own.port())) || self.members.iter().any(is_member)
    }

    fn resolve(&self, path: &str) -> PathBuf {
        self.path.parent().unwrap_or(Path::new("")).join(path)
    }
}

impl Member {
    fn parse(name: String, entry: Value, path: &Path) -> Result<Self, Failure> {
        check_name(&name).map_err(|error| Failure::usage(format!("{}: [members]: {error}", path.display())))?;
        let invalid = |reason: String| Failure::usage(format!("{}: the member {name}: {reason}", path.display()));
        let incomplete = |key: &str| {
            invalid(format!(
                "it has no {key}; write it as {name} = {{ region = \"london\", address = \"{name}.example.org\" }}"
            ))
        };
        let Value::Table(mut table) = entry else { return Err(incomplete("table")) };
        let address = table.remove(ADDRESS);
        let mut settings = file::settings_of(&table, Some(&name), path)?;
        refuse_excluded(&settings).map_err(invalid)?;
        let address = address.as_ref().and_then(Value::as_str).ok_or_else(|| incomplete(ADDRESS))?;
        let address = parse_address(address).ok_or_else(|| {
            invalid(format!(
                "{address:?} is not an address that other hosts can reach; write it as HOST or HOST:PORT, without a scheme"
            ))
        })?;
        let mut take =
            |key: &'static str| settings.remove(key).map(|text| Sourced { text, origin: Origin::Argument(key) });
        let (region, role) = (take("region").ok_or_else(|| incomplete("region"))?, take("role"));
        let region = parse::region(&region).map_err(|failure| invalid(failure.sentence))?;
        let role = role.as_ref().map(parse::role).transpose().map_err(|failure| invalid(failure.sentence))?;
        Ok(Self { name, region, address, role: role.unwrap_or_default(), settings })
    }

    /// All interfaces, unless the members share one machine.
    fn listen_ip(&self) -> IpAddr {
        match host_of(&self.address).parse::<IpAddr>() {
            Ok(ip) if ip.is_loopback() => ip,
            Ok(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            _ if is_loopback(host_of(&self.address)) => Ipv4Addr::LOCALHOST.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        }
    }
}

impl Tls {
    fn parse(value: Option<Value>) -> Result<Self, String> {
        const FORMS: &str =
            "write tls = \"private-ca\" or tls = { cert = \"FILE\", key = \"FILE\" } for HTTPS, or tls = \"off\"";
        let mut table = match value {
            Some(Value::String(word)) if word == "off" => return Ok(Self::Off),
            Some(Value::String(word)) if word == PRIVATE_CA => return Ok(Self::PrivateCa),
            Some(Value::Table(table)) => table,
            Some(_) => return Err(format!("tls has an unknown value; {FORMS}")),
            None => return Err(format!("the key tls is missing; above [members], {FORMS}")),
        };
        let [cert, key, ca] = ["cert", "key", "ca"].map(|name| match table.remove(name) {
            None => Ok(None),
            Some(Value::String(path)) if !path.is_empty() && !path.contains("-----BEGIN") => Ok(Some(path)),
            // The value may be a private key, so it is not shown.
            Some(_) => Err(format!("tls.{name} must be the path of a PEM file; the cluster file holds no secret")),
        });
        if let Some(name) = table.keys().next() {
            return Err(format!("the key tls.{name} is unknown; tls has the keys cert, key and ca"));
        }
        match (cert?, key?) {
            (Some(cert), Some(key)) => Ok(Self::Files { cert, key, ca: ca? }),
            _ => Err(format!("tls needs both cert and key; {FORMS}")),
        }
    }
}

pub(crate) fn role_name(role: MemberRole) -> &'static str {
    match role {
        MemberRole::Full => "full",
        MemberRole::Arbiter => "arbiter",
    }
}

/// The host of `host:port`, without the brackets of an IPv6 address.
pub(crate) fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_start_matches('[').trim_end_matches(']')
}

pub(super) fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub(super) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn refuse_excluded(settings: &Layer) -> Result<(), String> {
    match EXCLUDED.into_iter().find(|(key, _)| settings.contains_key(key)) {
        Some((key, reason)) => Err(format!("remove the key {key}, which a cluster file cannot have: {reason}")),
        None => Ok(()),
    }
}

/// Where each member stands in the text. A parsed table is sorted by name.
fn member_positions(text: &str) -> BTreeMap<String, usize> {
    let document = DeTable::parse(text).ok();
    let members = document.iter().flat_map(|document| document.get_ref()).find(|(key, _)| key.get_ref() == MEMBERS);
    let names = members.and_then(|(_, members)| members.get_ref().as_table()).into_iter().flat_map(DeTable::keys);
    names.map(|name| (name.get_ref().to_string(), name.span().start)).collect()
}

fn check_members(members: &[Member]) -> Result<(), String> {
    if members.len() > MEMBERS_MAX {
        return Err(format!("[members] has {} entries; a group has at most {MEMBERS_MAX} members", members.len()));
    }
    if members.iter().all(|member| member.role == MemberRole::Arbiter) {
        return Err("[members] needs at least one member that is not an arbiter".to_owned());
    }
    for (at, one) in members.iter().enumerate() {
        for other in &members[at + 1..] {
            let both = format!("{} and {}", one.name, other.name);
            if one.address.eq_ignore_ascii_case(&other.address) {
                return Err(format!("{both} have the same address, {}; give each its own", one.address));
            }
            if is_loopback(host_of(&one.address)) != is_loopback(host_of(&other.address)) {
                return Err(format!(
                    "only one of {both} has a loopback address, which other hosts cannot reach; give it the host's address"
                ));
            }
            // They would count as two regions, and health would promise to survive the loss of that site.
            if one.region != other.region && one.region.eq_ignore_ascii_case(&other.region) {
                return Err(format!(
                    "the regions of {both}, {} and {}, differ only in case; write them the same way",
                    one.region, other.region
                ));
            }
        }
    }
    Ok(())
}

/// The error leaves out the text, which may have a password in it.
fn parse_endpoint(value: &Value) -> Result<Endpoint, String> {
    let parsed = value
        .as_str()
        .ok_or("it is not a string")
        .and_then(|text| text.parse::<Endpoint>().map_err(|error| error.reason));
    parsed.map_err(|reason| format!("endpoint is invalid: {reason}; write it as \"https://s3.example.org\""))
}

/// `HOST` or `HOST:PORT` as `host:port`.
fn parse_address(text: &str) -> Option<String> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let literal = text.parse::<SocketAddr>().or_else(|_| bare.parse().map(|ip| SocketAddr::new(ip, DEFAULT_PORT)));
    if let Ok(address) = literal {
        let is_usable = !address.ip().is_unspecified() && !address.ip().is_multicast() && address.port() != 0;
        return is_usable.then(|| address.to_string());
    }
    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)?),
        None => (text, DEFAULT_PORT),
    };
    is_host_name(host.strip_suffix('.').unwrap_or(host)).then(|| with_port(host, port))
}

/// Also false for a mistyped IPv4 address.
fn is_host_name(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    // With its port, an address has at most 255 bytes.
    host.len() <= 248
        && host.split('.').all(is_label)
        && !host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        endpoint = "https://s3.example.org"
        tls = { cert = "cert.pem", key = "/secret/key.pem", ca = "ca.crt" }
        disks = ["/mnt/1", "second"]
        [members]
        tie = { region = "frankfurt", address = "[2001:db8::3]:9703", role = "arbiter", disks = [] }
        west = { region = "london", address = "west.example.org" }
        east = { region = "paris", address = "10.0.0.2", s3.listen = "10.0.0.2:443" }
    "#;

    fn read(text: &str) -> Result<ClusterFile, Failure> {
        ClusterFile::from_text(text, Path::new("/etc/entangle/entangle.toml"))
    }

    #[test]
    fn each_member_gets_its_settings() {
        let file = read(FILE).unwrap();
        assert_eq!(file.first_member().name, "west", "the first in the file that is no arbiter");
        assert_eq!(file.ca().unwrap(), Path::new("/etc/entangle/ca.crt"));
        for (member, key, value) in [
            ("west", "mesh.advertise", "west.example.org:9700"),
            ("west", "data", DEFAULT_DATA),
            ("west", "standalone", "false"),
            ("west", "disks", "/mnt/1,/etc/entangle/second"),
            ("west", "s3.listen", "0.0.0.0:9000"),
            ("west", "s3.domains", "s3.example.org"),
            ("west", "s3.tls_cert", "/etc/entangle/cert.pem"),
            ("west", "admin.tls_key", "/secret/key.pem"),
            ("east", "region", "paris"),
            ("east", "s3.listen", "10.0.0.2:443"),
            ("tie", "role", "arbiter"),
            ("tie", "disks", ""),
            ("tie", "admin.listen", "[::]:9600"),
        ] {
            assert_eq!(file.layer(file.member(member))[key], value, "{key} of {member}");
        }
        let file = read(&FILE.replace("https://s3.example.org", "https://example.org")).unwrap();
        assert!(!file.layer(None).contains_key("s3.domains"), "west.example.org would be the bucket `west`");
    }

    #[test]
    fn the_private_ca_also_names_the_endpoint() {
        let with = |tls: &str| read(&FILE.replace("tls =", &format!("{tls} #"))).unwrap();
        let file = with("private_ca.names = [\"10.0.0.9\"]\ntls = \"private-ca\"");
        let layer = file.layer(file.member("west"));
        assert_eq!(layer["private_ca.enabled"], "true");
        assert_eq!(layer["private_ca.names"], "10.0.0.9,s3.example.org");
        assert_eq!(layer["admin.listen"], "0.0.0.0:9600");
        assert_ne!(with("tls = \"private-ca\"").digest(), with("tls = \"off\"").digest());
    }

    #[test]
    fn the_digest_follows_the_content_and_not_the_layout() {
        let digest = |from: &str, to: &str| read(&FILE.replace(from, to)).unwrap().digest();
        let original = read(FILE).unwrap().digest();
        assert_eq!(digest("\n", " # a comment\n\n"), original);
        assert_eq!(digest("10.0.0.2\"", "10.0.0.2:9700\""), original);
        let (region, port) = (digest("paris", "madrid"), digest(":443", ":444"));
        assert!(region.members != original.members && region.settings == original.settings);
        assert!(port.members == original.members && port.settings != original.settings);
    }

    #[test]
    fn a_cluster_is_not_its_own_repository() {
        for (url, is_own) in [
            ("https://s3.example.org", true),
            ("https://west.example.org:9000", true),
            ("https://10.0.0.2", true),
            ("https://10.0.0.2:9000", false),
            ("https://store.example.org", false),
        ] {
            let backup = format!("[backup]\nto = \"s3://a/b\"\nevery = \"1d\"\nstore_endpoint = {url:?}\n[members]");
            assert_eq!(read(&FILE.replace("[members]", &backup)).is_err(), is_own, "{url}");
        }
    }

    #[test]
    fn mistakes_are_named_and_secrets_are_not_shown() {
        for (from, to, complaint) in [
            ("paris", "London", "london and London, differ only in case"),
            ("\"10.0.0.2\"", "\"West.example.org:9700\"", "west and east have the same address"),
            ("\"10.0.0.2\"", "\"127.0.0.1\"", "has a loopback address"),
            ("\"10.0.0.2\"", "\"0.0.0.0\"", "the member east: \"0.0.0.0\" is not an address"),
            ("\"10.0.0.2\"", "\"10.0.0.256\"", "is not an address"),
            ("\"10.0.0.2\"", "\"https://east\"", "is not an address"),
            ("address = \"10", "adress = \"10", "the key adress of east is unknown; did you mean address?"),
            ("region = \"paris\",", "", "the member east: it has no region"),
            ("\"arbiter\"", "\"witness\"", "neither full nor arbiter"),
            ("west =", "West =", "cannot be a node's name"),
            ("[members]", "[member]", "there is no table [members]"),
            ("[members]", "[backup]\nto = \"x\"\n[members]", "backup.to must be s3://"),
            ("[members]", "region = \"x\"\n[members]", "move the key region"),
            ("[members]", "join = \"hush\"\n[members]", "remove the key join"),
            ("https://s3", "https://user:hush@s3", "must not contain credentials"),
            ("/secret/key.pem", "-----BEGIN PRIVATE KEY-----hush", "tls.key must be the path"),
            ("ca =", "chain =", "the key tls.chain is unknown"),
            ("tls =", "#", "the key tls is missing"),
            ("tls =", "tls = \"acme\" #", "tls has an unknown value"),
        ] {
            let refused = read(&FILE.replace(from, to)).unwrap_err().sentence;
            assert!(refused.contains(complaint) && !refused.contains("hush"), "{to}: {refused}");
        }
    }
}
