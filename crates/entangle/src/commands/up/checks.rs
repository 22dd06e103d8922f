//! Decides from the results of the network probes whether this host may create the cluster or join it.

use super::invitation::ADVICE;
use super::network::{Call, Contact};
use crate::exit::{Exit, Failure};

/// Another member, and what the probes have found.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) contact: Contact,
    /// `None` unless its node runs and was asked to call.
    pub(super) call: Option<Call>,
}

/// The name and address of this host in the cluster file.
pub(super) type Own<'a> = (&'a str, &'a str);

/// Refuses to create a cluster unless every other host shows that it runs no node. `skip` accepts hosts that show nothing.
pub(super) fn before_creation(peers: &[Peer], skip: bool) -> Result<(), Failure> {
    if let Some(peer) = peers.iter().find(|peer| matches!(peer.contact, Contact::Running(_) | Contact::UdpClosed)) {
        return Err(Failure::failed(format!(
            "{} is running at {}, so the cluster exists, and no new one was created; to take this host's place in it, {ADVICE}",
            peer.name, peer.address
        )));
    }
    let unknown = peers.iter().filter(|peer| peer.contact != Contact::NotRunning);
    let unknown: Vec<String> = unknown.filter_map(absence).collect();
    if unknown.is_empty() || skip {
        return Ok(());
    }
    Err(Failure::new(
        Exit::Unavailable,
        format!(
            "no cluster was created, because one may exist: {}. Check the addresses in the cluster file, and open the mesh \
             port for UDP and TCP. If those hosts do not exist yet, add --new --skip-network-check",
            unknown.join("; ")
        ),
    ))
}

/// Before the token is spent, it is unknown which hosts have joined. So only the running nodes must pass, and one must run.
pub(super) fn before_admission(own: Own<'_>, peers: &[Peer]) -> Result<(), Failure> {
    refuse_faults(own, peers)?;
    if peers.iter().any(|peer| matches!(peer.contact, Contact::Running(_))) {
        return Ok(());
    }
    let absent: Vec<String> = peers.iter().filter_map(absence).collect();
    Err(Failure::new(
        Exit::Unavailable,
        format!(
            "no member responds: {}. Check the addresses in the cluster file, that `entangle up` has run on a member, and \
             that its mesh port is open for UDP and TCP; the token stays valid",
            if absent.is_empty() { "the file has no other".to_owned() } else { absent.join("; ") }
        ),
    ))
}

/// The admission has named the `members`, all of which must pass before this node becomes one.
pub(super) fn before_first_start(own: Own<'_>, members: &[Peer]) -> Result<(), Failure> {
    refuse_faults(own, members)?;
    let absent: Vec<String> = members.iter().filter_map(absence).collect();
    if absent.is_empty() {
        return Ok(());
    }
    Err(Failure::new(
        Exit::Unavailable,
        format!(
            "this host is admitted, but was not started, because it must reach every member: {}. Correct that, and repeat \
             the command. If those members are lost too, add --skip-network-check",
            absent.join("; ")
        ),
    ))
}

fn refuse_faults((own_name, own_address): Own<'_>, peers: &[Peer]) -> Result<(), Failure> {
    let fault = |Peer { name, address, contact, call }: &Peer| match (contact, call) {
        (Contact::UdpClosed, _) => Some(format!(
            "{name} responds at {address} over TCP, but not over UDP; open that UDP port in the firewalls, for datagrams \
             of 1,200 bytes. To use TCP, which is slower,"
        )),
        (_, Some(Call::Lost)) => Some(format!(
            "{name} cannot reach this host at {own_address} over UDP; open that UDP port in the firewalls. To continue \
             without it,"
        )),
        (_, Some(Call::OtherAddress(ip))) => Some(format!(
            "{own_address}, the address of {own_name} in the cluster file, is not this host, which {name} sees at {ip}; \
             correct the file, or run this on the host of {own_name}. If that address is forwarded here,"
        )),
        _ => None,
    };
    match peers.iter().find_map(fault) {
        Some(fault) => Err(Failure::failed(format!("{fault} add --skip-network-check"))),
        None => Ok(()),
    }
}

fn absence(Peer { name, address, contact, .. }: &Peer) -> Option<String> {
    match contact {
        Contact::Running(_) | Contact::UdpClosed => None,
        Contact::NotRunning => Some(format!("{name} at {address}: no node is running there")),
        Contact::Unknown(reason) => Some(format!("{name} at {address}: {reason}")),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const OWN: Own<'static> = ("c", "c.example:9700");

    fn peers(contacts: [(Contact, Option<Call>); 2]) -> Vec<Peer> {
        let peer = |(name, (contact, call)): (&str, _)| Peer {
            name: name.into(),
            address: format!("{name}:9700"),
            contact,
            call,
        };
        ["a", "b"].into_iter().zip(contacts).map(peer).collect()
    }

    fn running(call: Call) -> (Contact, Option<Call>) {
        (Contact::Running("192.0.2.1:9700".parse().unwrap()), Some(call))
    }

    fn silent() -> (Contact, Option<Call>) {
        (Contact::Unknown("no response".to_owned()), None)
    }

    #[test]
    fn a_silent_host_is_not_an_absent_one() {
        let stopped = || (Contact::NotRunning, None);
        assert!(before_creation(&peers([stopped(), stopped()]), false).is_ok());
        let refused = before_creation(&peers([stopped(), silent()]), false).unwrap_err();
        assert!(refused.sentence.contains("one may exist: b at b:9700: no response."), "{refused}");
        assert!(before_creation(&peers([stopped(), silent()]), true).is_ok());
        for node in [running(Call::Arrived), (Contact::UdpClosed, None)] {
            let refused = before_creation(&peers([silent(), node]), true).unwrap_err();
            assert!(refused.sentence.starts_with("b is running at b:9700, so the cluster exists"), "{refused}");
        }
    }

    #[test]
    fn a_host_may_be_silent_only_until_it_is_known_to_be_a_member() {
        let found = peers([running(Call::Arrived), silent()]);
        assert!(before_admission(OWN, &found).is_ok());
        assert!(before_first_start(OWN, &found).unwrap_err().sentence.contains("every member: b at b:9700"));
        assert!(
            before_admission(OWN, &peers([silent(), silent()])).unwrap_err().sentence.starts_with("no member responds")
        );
    }

    #[test]
    fn each_fault_is_named() {
        for (fault, cause) in [
            ((Contact::UdpClosed, None), "b responds at b:9700 over TCP, but not over UDP"),
            (running(Call::Lost), "b cannot reach this host at c.example:9700 over UDP"),
            (running(Call::OtherAddress([192, 0, 2, 9].into())), "is not this host, which b sees at 192.0.2.9"),
        ] {
            let refused = before_admission(OWN, &peers([running(Call::Arrived), fault])).unwrap_err();
            assert!(refused.sentence.contains(cause), "{refused}");
        }
    }
}
