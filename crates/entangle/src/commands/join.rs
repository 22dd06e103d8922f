//! `entangle serve --bootstrap` and `--join`: reads the token, and explains why a join failed.

use std::time::{SystemTime, UNIX_EPOCH};

use mesh::links::identity::{JoinError, Role, Token, TokenError};
use mesh::links::{Refusal, RefusalKind};
use server::cluster::{self, ClusterError};

use crate::exit::{Exit, Failure};
use crate::settings::{Settings, Sourced};
use crate::when::span;

/// Bootstraps or joins a cluster if the settings say so and the node belongs to none. Returns whether the node is to ask
/// for membership.
pub(super) async fn enter_cluster(settings: &Settings) -> Result<bool, Failure> {
    let is_in_cluster = cluster::is_in_cluster(&settings.keys).map_err(|error| Failure::from(&error))?;
    let requests_membership = || cluster::requests_membership(&settings.keys).map_err(|error| Failure::from(&error));
    match &settings.join {
        // The variable may still hold the token of `entangle up`, which has another form.
        _ if is_in_cluster && settings.cluster_file.is_some() => requests_membership(),
        Some(_) if settings.bootstrap => {
            Err(Failure::usage("--bootstrap and --join exclude each other; give one of them"))
        }
        Some(given) => {
            let token = read_token(given)?;
            join_once(settings, &token, given).await?;
            Ok(token.role() == Role::Member || requests_membership()?)
        }
        None if is_in_cluster => requests_membership(),
        None if settings.cluster_file.is_some() => Err(Failure::new(
            Exit::NotFound,
            format!(
                "the keys directory {} belongs to no cluster; run `entangle up` on this host",
                settings.keys.display()
            ),
        )),
        None if settings.role == node::MemberRole::Arbiter && (settings.bootstrap || settings.standalone) => {
            Err(Failure::usage("the first node of a cluster cannot be an arbiter; give --join, or leave out --role"))
        }
        None if settings.bootstrap => bootstrap(settings).await.map(|()| false),
        None if settings.standalone => Ok(false),
        None => Err(Failure::new(
            Exit::NotFound,
            format!(
                "the keys directory {} belongs to no cluster, and --standalone is false; if that is the wrong directory, \
                 correct --keys or ENTANGLE_KEYS; if its volume was lost, replace this member with a new node",
                settings.keys.display()
            ),
        )),
    }
}

async fn bootstrap(settings: &Settings) -> Result<(), Failure> {
    let listen = settings.mesh.filter(|listen| !listen.ip().is_unspecified() && listen.port() != 0);
    let mesh = settings.mesh_advertise.clone().or(listen.map(|listen| listen.to_string())).ok_or_else(|| {
        Failure::usage(
            "--bootstrap needs the address at which other nodes reach this one; give --mesh-advertise HOST:PORT",
        )
    })?;
    cluster::check_address_unused(&settings.server_config(None)).await.map_err(|error| Failure::from(&error))?;
    let (data, keys, region) = (&settings.data, &settings.keys, &settings.region);
    let first = cluster::Bootstrap { data, keys, name: settings.name.as_deref(), region, mesh: &mesh };
    let identity = cluster::bootstrap(&first).map_err(|error| Failure::from(&error))?;
    tracing::info!(cluster = %identity.cluster(), "cluster created");
    Ok(())
}

/// Joins with a token, unless this node has joined before.
async fn join_once(settings: &Settings, token: &Token, given: &Sourced) -> Result<(), Failure> {
    if token.role() == Role::Gateway {
        let advice = "use it with `entangle gateway`, or print a join token with `entangle cluster token`";
        return Err(Failure::usage(format!("{} is a gateway token; {advice}", given.origin)));
    }
    let config = settings.server_config(None);
    cluster::join(&config, settings.name.as_deref(), token).await.map_err(|error| match &error {
        ClusterError::Join(error) => refused(error, token, given),
        ClusterError::OtherCluster { .. } => Failure::failed(format!(
            "{error}; start it without {}, or give the new node its own directories with --data",
            given.origin
        )),
        error => error.into(),
    })
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// The token, or the file that holds it if it begins with `@`. Its text is never shown.
pub(super) fn read_token(given: &Sourced) -> Result<Token, Failure> {
    let origin = &given.origin;
    let text = match given.text.strip_prefix('@') {
        None => files::decode(given.text.as_bytes()),
        Some(path) => files::read_text(path).map_err(|error| {
            Failure::usage(format!("{origin}: {path}: {error}; name the file that holds the token"))
        })?,
    };
    text.parse().map_err(|error: TokenError| {
        let advice = "print one with `entangle cluster token` at any node of the cluster";
        Failure::usage(format!("{origin}: {error}; {advice}"))
    })
}

/// Why the node was not let in, and what to do.
pub(super) fn refused(error: &JoinError, token: &Token, given: &Sourced) -> Failure {
    let again = "create a new one with `entangle cluster token` at a node of the cluster";
    let clocks = "correct the clocks of both machines";
    match error {
        JoinError::Unusable(reason) => Failure::usage(format!("{reason}; choose another name with --name")),
        JoinError::Unreachable(tried) => Failure::new(
            Exit::Unavailable,
            format!(
                "no node of the cluster responds ({tried}); check that `entangle serve` is running there, and that \
                 its mesh port is open for UDP or TCP"
            ),
        ),
        JoinError::Refused(Refusal { kind: RefusalKind::Busy, reason, .. }) => Failure::new(
            Exit::Unavailable,
            format!("the cluster cannot admit a node now: {reason}; run the command again once that is resolved"),
        ),
        JoinError::Refused(Refusal { kind, reason, .. }) => Failure::failed(match kind {
            RefusalKind::TokenUsed => {
                format!("the join token of {} was used before, and admits only one node; {again}", given.origin)
            }
            RefusalKind::TokenExpired if now_s() > token.expires_s() => format!(
                "the join token of {} expired {} ago by the clock of this machine; {again}, or if it should still be \
                 valid, {clocks}",
                given.origin,
                span(now_s() - token.expires_s())
            ),
            RefusalKind::TokenExpired => format!(
                "the join token of {} has expired by the cluster's clock, and not by that of this machine; {clocks}, or {again}",
                given.origin
            ),
            RefusalKind::TokenUnknown if token.node().is_some() => format!(
                "the cluster does not know the join token of {}; {again}, and use --for only if every member runs \
                 release 0.5.0 or later",
                given.origin
            ),
            RefusalKind::TokenUnknown => format!(
                "the cluster does not know the join token of {}: it was altered, or the cluster was bootstrapped \
                 again; {again}",
                given.origin
            ),
            RefusalKind::Expired => format!(
                "the certificate of the cluster's node has expired or is not valid yet by the clock of this machine; {clocks}"
            ),
            RefusalKind::ForeignCluster => format!(
                "the node at {} belongs to another cluster than the join token; {again} of that cluster, or check \
                 the address",
                token.addresses().join(", ")
            ),
            RefusalKind::NoAuthority => format!(
                "the node at {} does not have the cluster's CA key (authority.key in its keys directory); {again}, \
                 with the --address of a node that does",
                token.addresses().join(", ")
            ),
            RefusalKind::Version => format!("{reason}; use the same version of entangle on all nodes"),
            _ => format!("the cluster did not admit this node: {reason} (see the log of the contacted node)"),
        }),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::settings::Origin;

    #[test]
    fn a_token_may_come_from_a_file_and_is_never_shown() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        std::fs::write(&path, "entangle_join_hush\n").unwrap();
        for text in [format!("@{}", path.display()), "entangle_join_hush".to_owned()] {
            let refused = read_token(&Sourced { text, origin: Origin::Flag("join") }).unwrap_err();
            assert!(refused.sentence.contains("damaged") && refused.sentence.contains("cluster token"), "{refused}");
            assert!(!refused.sentence.contains("hush"), "{refused}");
        }
        let missing = Sourced { text: "@/nowhere".to_owned(), origin: Origin::Variable("ENTANGLE_JOIN") };
        assert!(read_token(&missing).unwrap_err().sentence.contains("ENTANGLE_JOIN: /nowhere: "));
    }
}
