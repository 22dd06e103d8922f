//! Gives this host its place in the cluster, unless it has one: creates the cluster, or joins it with a token.

use std::io::ErrorKind;
use std::net::SocketAddr;

use futures::future::join_all;
use mesh::links::identity::{JoinError, JoinKey, Role};
use mesh::links::{Refusal, RefusalKind};
use server::cluster::{self, Bootstrap, ClusterError};
use types::ReplicaId;

use super::backups;
use super::checks::{self, Peer};
use super::host::Host;
use super::invitation::{ADVICE, Invitation};
use super::network::{self, Call, Contact, OwnPort};
use super::secrets::Secrets;
use crate::cli::up::{UpArgs, UpStep};
use crate::commands::join::refused;
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::settings::{Origin, Sourced, is_local};

/// In the keys directory from before a join asks for admission until it is complete.
const JOIN_KEY: &str = "join.key";
/// In the keys directory: the ID of the token with which this host has joined.
const TOKEN_ID: &str = "up-token-id";
/// In the keys directory of every store.
const CLUSTER_KEY: &str = "cluster.key";

pub(super) async fn run(
    host: &Host,
    invitation: Option<&Invitation>,
    (args, secrets): (&UpArgs, &Secrets),
    console: Console,
) -> Result<(), Failure> {
    let enrolment = Enrolment { host, args, console };
    let is_running = args.step == Some(UpStep::EnrolStarted) || host.is_running()?;
    if !is_running {
        host.expect_own_directories()?;
    }
    recovery::backup::refuse_incomplete(&host.settings.data).map_err(|error| Failure::of(&error.into()))?;
    if cluster::is_in_cluster(&host.settings.keys).map_err(failure)? {
        return enrolment.resume(invitation, is_running).await;
    }
    if is_running {
        return Err(Failure::failed(format!(
            "a single node is running on {}; stop it first, for example with `systemctl stop entangle`",
            host.settings.data.display()
        )));
    }
    host.expect_certificates()?;
    match invitation {
        Some(_) if args.new => Err(Failure::usage("--new and ENTANGLE_JOIN exclude each other; give one of them")),
        Some(invitation) => enrolment.join(invitation).await,
        None => Box::pin(enrolment.create(secrets)).await,
    }
}

struct Enrolment<'a> {
    host: &'a Host,
    args: &'a UpArgs,
    console: Console,
}

impl Enrolment<'_> {
    /// For a host that has been enrolled, by this command or by others.
    async fn resume(&self, invitation: Option<&Invitation>, is_running: bool) -> Result<(), Failure> {
        let Host { file, member, settings } = self.host;
        let (data, keys) = (settings.data.display(), settings.keys.display());
        if let Some((own, invitation)) = self.host.certificate()?.zip(invitation)
            && own.cluster != invitation.token.cluster()
        {
            return Err(Failure::failed(format!(
                "this host belongs to the cluster {}, but the token is for the cluster {}; leave out the token, or, to give \
                 up this host's data, stop its node and move {data} and {keys} away",
                own.cluster,
                invitation.token.cluster()
            )));
        }
        // Its old node would form the lost cluster again with the other old nodes, beside the restored or rescued one.
        if let Some(invitation) = invitation
            && self.is_for_another_node(invitation, is_running)?
        {
            return Err(Failure::failed(format!(
                "this host has a node that did not join with this token. After a restore or a rescue, that node must never \
                 run again: stop it, move {data} and {keys} away, keep them for their newer writes, and repeat this \
                 command. If it is still a member of the running cluster, leave out the token, and unset ENTANGLE_JOIN"
            )));
        }
        if let Some(region) =
            cluster::stored_region(&settings.keys).map_err(failure)?.filter(|region| *region != member.region)
        {
            return Err(Failure::usage(format!(
                "{} puts {} in {}, but it has joined in {region}, and a member cannot change its region; correct the file, or \
                 replace the member",
                file.path.display(),
                member.name,
                member.region
            )));
        }
        if invitation.is_some_and(|invitation| invitation.member().is_some()) {
            self.console.remark(&format!(
                "this host has joined before, so the token is not needed; if its node was removed from the cluster since, \
                 stop it, move {data} and {keys} away, and repeat this command"
            ));
        }
        if is_running || self.host.has_data()? {
            return Ok(());
        }
        self.expect_no_lost_data()?;
        if let Some(invitation) = invitation {
            self.note_token(invitation)?;
        }
        let own = self.own_addresses().await?;
        self.finish(&self.bind(own.clone()).await?, &own).await
    }

    /// Whether a token is meant to put a new node on this host, which has one. The host's own token may be repeated for
    /// ever, and a new one may finish an interrupted join.
    fn is_for_another_node(&self, invitation: &Invitation, is_running: bool) -> Result<bool, Failure> {
        let (keys, token) = (&self.host.settings.keys, &invitation.token);
        let is_own = files::read_text(keys.join(TOKEN_ID)).is_ok_and(|id| id.trim() == token.id().to_string());
        // A host that joined with `serve` may still have that token in its environment.
        let is_leftover =
            invitation.member().is_none() && (is_running || token.expires_s() < crate::when::now_ms() / 1000);
        Ok(!is_own && !is_leftover && (self.host.has_data()? || invitation.has_other_ca(keys)))
    }

    fn note_token(&self, invitation: &Invitation) -> Result<(), Failure> {
        let path = self.host.settings.keys.join(TOKEN_ID);
        files::write_durably(&path, invitation.token.id().to_string().as_bytes()).map_err(|error| {
            Failure::failed(format!("{}: {error}; run this command as the node's user", path.display()))
        })
    }

    async fn create(&self, secrets: &Secrets) -> Result<(), Failure> {
        let Host { file, member, settings } = self.host;
        let (name, first) = (&member.name, &file.first_member().name);
        if name != first {
            return Err(Failure::usage(format!(
                "{name} needs a token to join; {ADVICE}. If the cluster does not exist yet, begin on {first}"
            )));
        }
        let has_joined = self.host.certificate()?.is_some_and(|own| own.replica != ReplicaId(1));
        if has_joined || self.host.has_key_file(JOIN_KEY)? {
            return Err(Failure::failed(format!(
                "this host has begun to join a cluster, so it creates none; repeat that command with its token, or, to start \
                 afresh, move {} away",
                settings.keys.display()
            )));
        }
        if !self.host.has_data()? {
            self.expect_no_lost_data()?;
        }
        let own = self.unused_addresses().await?;
        let peers = contact_all(self.host.others(), &own).await;
        checks::before_creation(&peers, self.args.skip_network_check)?;
        cluster::check_address_unused(&settings.server_config(None)).await.map_err(|error| match error {
            ClusterError::AddressInUse(call) => Failure::failed(format!(
                "{call}, so the cluster exists, and no new one was created; to take this host's place in it, {ADVICE}"
            )),
            error => failure(error),
        })?;
        if !own.iter().any(|address| is_local(address.ip())) {
            let address = &member.address;
            self.console
                .remark(&format!("{address} is not an address of this host; it must be forwarded here, as by NAT"));
        }
        backups::check_repository(self.host, secrets).await?;
        // The hosts of a stopped cluster look exactly like hosts that have never run a node.
        let question = "No other member is running. Create a new cluster? Say no if this cluster has ever existed.";
        if !self.args.new && !self.console.confirm(question) {
            return Err(Failure::usage(format!(
                "no cluster was created: no other member is running, but they may only be stopped. If the cluster has never \
                 existed, add --new. Otherwise start its members, {ADVICE}"
            )));
        }
        let _port = self.bind(own).await?;
        self.open_keys().await?;
        let (data, keys, region, mesh) = (&settings.data, &settings.keys, &member.region, &member.address);
        let identity =
            cluster::bootstrap(&Bootstrap { data, keys, name: Some(name), region, mesh }).map_err(failure)?;
        self.console.remark(&format!("created the cluster {}, with {name} as its first member", identity.cluster()));
        Ok(())
    }

    async fn join(&self, invitation: &Invitation) -> Result<(), Failure> {
        let Host { file, member, settings } = self.host;
        if invitation.token.role() != Role::Member {
            return Err(Failure::usage(format!("the token does not make a node a member; {ADVICE}")));
        }
        invitation.expect_same_file(file)?;
        self.host.expect_shared_repository()?;
        // A join overwrites the cluster key.
        if self.host.has_data()? || (self.host.has_key_file(CLUSTER_KEY)? && !self.host.has_key_file(JOIN_KEY)?) {
            return Err(Failure::failed(format!(
                "{} or {} holds the data or keys of an earlier node, and a host joins empty; move both away, and keep them \
                 until `entangle scrub` reports no loss",
                settings.data.display(),
                settings.keys.display()
            )));
        }
        self.expect_no_lost_data()?;
        let own = self.unused_addresses().await?;
        let port = self.bind(own.clone()).await?;
        if !self.args.skip_network_check {
            let peers = self.probe(&port, self.host.others(), &own).await?;
            checks::before_admission((&member.name, &member.address), &peers)?;
        }
        self.open_keys().await?;
        // A used token admits the same key again, so an interrupted join can be repeated.
        JoinKey::read_or_create(&settings.keys).map_err(|error| failure(error.into()))?;
        self.note_token(invitation)?;
        let joined = cluster::join(&settings.server_config(None), Some(&member.name), &invitation.token).await;
        joined.map_err(|error| match error {
            ClusterError::Join(error) => explain_refusal(&error, invitation),
            error => failure(error),
        })?;
        self.console.remark(&format!("{} was admitted to the cluster {}", member.name, invitation.token.cluster()));
        self.finish(&port, &own).await
    }

    /// The last step before the node's first start, at which it becomes a member.
    async fn finish(&self, port: &OwnPort, own: &[SocketAddr]) -> Result<(), Failure> {
        let Host { member, settings, .. } = self.host;
        JoinKey::remove(&settings.keys).map_err(|error| failure(error.into()))?;
        if self.args.skip_network_check {
            return Ok(());
        }
        let mut members = cluster::known_addresses(&settings.keys).map_err(failure)?;
        members.retain(|(name, _)| *name != member.name);
        let members = self.probe(port, members, own).await?;
        for Peer { name, .. } in members.iter().filter(|peer| peer.call == Some(Call::Unsupported)) {
            self.console.remark(&format!(
                "whether {name} reaches this host is unknown: its release may be too old to test that"
            ));
        }
        checks::before_first_start((&member.name, &member.address), &members)
    }

    /// A node writes its trust file at its first start. Without its data, it would have forgotten its votes.
    fn expect_no_lost_data(&self) -> Result<(), Failure> {
        if !self.host.has_key_file(server::POLICY_FILE)? {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "{} is empty, but this host has stored data there before; mount that directory. If it is lost, move {} away, {ADVICE}",
            self.host.settings.data.display(),
            self.host.settings.keys.display()
        )))
    }

    async fn own_addresses(&self) -> Result<Vec<SocketAddr>, Failure> {
        let Host { file, member, .. } = self.host;
        network::resolve(&member.address).await.map_err(|reason| {
            let (name, address, path) = (&member.name, &member.address, file.path.display());
            Failure::failed(format!(
                "{name} at {address}: {reason}; correct the address in {path}, or add the name to DNS"
            ))
        })
    }

    /// Refuses to take the place of a member that runs. The cluster refuses that too, while it has a link to the member.
    async fn unused_addresses(&self) -> Result<Vec<SocketAddr>, Failure> {
        let Host { member, settings, .. } = self.host;
        let own = self.own_addresses().await?;
        if matches!(network::contact(&member.address, &own).await, Contact::Running(_) | Contact::UdpClosed) {
            return Err(Failure::failed(format!(
                "a node is running at {}, the address of {}, and a running member is never replaced. If it runs on this host, \
                 set `data` in the cluster file to its data directory, which is not {}",
                member.address,
                member.name,
                settings.data.display()
            )));
        }
        Ok(own)
    }

    async fn bind(&self, own: Vec<SocketAddr>) -> Result<OwnPort, Failure> {
        let listen = self.host.settings.server_config(None).mesh.bind_address(None);
        OwnPort::bind(listen, own).await.map_err(|error| match error.kind() {
            ErrorKind::AddrInUse => Failure::new(
                Exit::Unavailable,
                format!("the UDP port of {listen} is in use; wait until another `entangle up` has finished, or stop the program that has it"),
            ),
            _ => Failure::failed(format!("the mesh cannot listen on {listen}: {error}; correct the cluster file")),
        })
    }

    /// Contacts the nodes, and lets those that run call this host.
    async fn probe(
        &self,
        port: &OwnPort,
        nodes: Vec<(String, String)>,
        own: &[SocketAddr],
    ) -> Result<Vec<Peer>, Failure> {
        let mut peers = contact_all(nodes, own).await;
        for peer in &mut peers {
            if let Contact::Running(address) = peer.contact {
                let failed =
                    |error| Failure::failed(format!("cannot send to {address}: {error}; check this host's network"));
                peer.call = Some(port.await_call(address).await.map_err(failed)?);
            }
        }
        Ok(peers)
    }

    /// Unlocks the keys directory, or seals a new one before it gets a secret.
    async fn open_keys(&self) -> Result<(), Failure> {
        let config = Box::new(self.host.settings.server_config(None));
        let prepared = config.node.keys_directory().prepare().await;
        prepared.map_err(|error| failure(ClusterError::Seal(config.node.keys.clone(), error)))
    }
}

async fn contact_all(nodes: Vec<(String, String)>, own: &[SocketAddr]) -> Vec<Peer> {
    let contact = |(name, address): (String, String)| async move {
        let contact = network::contact(&address, own).await;
        Peer { name, address, contact, call: None }
    };
    join_all(nodes.into_iter().map(contact)).await
}

fn explain_refusal(error: &JoinError, invitation: &Invitation) -> Failure {
    let has_expired = crate::when::now_ms() / 1000 > invitation.token.expires_s();
    match error {
        JoinError::Refused(Refusal { kind: RefusalKind::TokenUsed, .. }) => {
            Failure::failed(format!("the token was used before, and admits only one node; {ADVICE}"))
        }
        JoinError::Refused(Refusal { kind: RefusalKind::TokenExpired, .. }) if has_expired => {
            Failure::failed(format!("the token has expired by the clock of this host; {ADVICE}"))
        }
        _ => refused(
            error,
            &invitation.token,
            &Sourced { text: String::new(), origin: Origin::Argument("this command") },
        ),
    }
}

#[allow(clippy::needless_pass_by_value, reason = "it is given to `map_err`")]
fn failure(error: ClusterError) -> Failure {
    Failure::from(&error)
}
