//! Which group serves a native route. A route that is not named here is served by the group that gets the request.

use http::request::Parts;
use http::{HeaderMap, Method, Request, StatusCode};
use node::Node;
use percent_encoding::percent_decode_str;
use s3s::{S3Result, s3_error};
use s3wire::groups::{GROUP_HEADER, INTERNAL_PREFIX, MEMBER_HEADER, is_root_write, no_such_group};
use s3wire::names::is_bucket_name;
use s3wire::request::Query;
use types::versions::LOGIC_WITH_MEMBER_FORWARDING;
use types::{GroupId, OrderKey, ReplicaId};

use super::need::{Need, Peek, Plan};

pub(super) const PREFIX: &str = "/_entangle/v1/";

/// Whether a native request is for another member. Only such a request is routed in a cluster of one group.
pub(super) fn names_other_member<B>(node: &Node, request: &Request<B>) -> bool {
    request.uri().path().starts_with(PREFIX)
        && request.headers().get(MEMBER_HEADER).is_some_and(|member| *member != node.replica().0.to_string())
}

pub(super) fn of(node: &Node, head: &Parts, query: &Query, is_trusted: bool) -> S3Result<Plan> {
    let path = head.uri.path();
    let route = path.strip_prefix(PREFIX).unwrap_or_default();
    let plan = match path.strip_prefix(INTERNAL_PREFIX) {
        Some("source") if is_trusted => object(query.get("bucket"), query.get("key")).into(),
        _ => by_route(&head.method, route, query),
    };
    // One group alone would report a final erasure of an object that another group still has.
    if plan.peek == Some(Peek::Erasure) && !is_trusted && head.headers.contains_key(GROUP_HEADER) {
        return Err(s3_error!(
            InvalidArgument,
            "An erasure runs in every group that may name the object. Leave out --group or x-entangle-group."
        ));
    }
    // In another group, a transaction would be refused only after its keys and bodies had reached that group's journal.
    // Only the root knows whether strict mode is on, and has the schedule and the record of backups.
    let is_fixed =
        matches!(route, "txn" | "strict" | "backup-schedule" | "last-backup") || is_root_write(&head.method, route);
    if head.headers.contains_key(MEMBER_HEADER) && !head.headers.contains_key(GROUP_HEADER) {
        return Err(s3_error!(InvalidArgument, "x-entangle-member needs x-entangle-group."));
    }
    if let Some(heir) = heir_for(node, head, route, &plan.need) {
        return Ok(Need::Named { group: heir, bucket: None }.into());
    }
    if !head.headers.contains_key(GROUP_HEADER) || is_fixed {
        return Ok(plan);
    }
    named(node, head, plan.need.bucket().filter(|_| route != "log").map(str::to_owned))
}

/// The group that serves a request for the ledger of a removed group. No other route may reach it under that group's name.
fn heir_for(node: &Node, head: &Parts, route: &str, need: &Need) -> Option<GroupId> {
    const ROUTES: [&str; 8] = ["checkpoint", "group-names", "handover", "log", "place", "policy", "proof", "tile"];
    route.split('/').next().filter(|name| ROUTES.contains(name))?;
    let name = match (head.headers.get(GROUP_HEADER), need) {
        (Some(name), _) => name.to_str().ok()?.to_owned(),
        (None, Need::Named { group, .. }) => group.0.to_string(),
        _ => return None,
    };
    node.map().find_retired(&name).filter(|ledger| ledger.group != node.group_id()).map(|ledger| ledger.heir)
}

/// The plan for a request with the header `x-entangle-group`.
pub(super) fn named(node: &Node, head: &Parts, bucket: Option<String>) -> S3Result<Plan> {
    let name = head.headers.get(GROUP_HEADER).and_then(|name| name.to_str().ok()).unwrap_or_default();
    // A number needs no map, which a new group may not have yet.
    let group = match name.parse() {
        Ok(number) => GroupId(number),
        Err(_) => node.map().find_group(name).ok_or_else(no_such_group)?.id,
    };
    let member = head.headers.get(MEMBER_HEADER).map(|member| {
        let number = member.to_str().ok().and_then(|number| number.parse().ok());
        number.ok_or_else(|| s3_error!(InvalidArgument, "x-entangle-member must be a replica number."))
    });
    let member = member.transpose()?;
    if let Some(other) = member.filter(|member| group == node.group_id() && *member != node.replica().0) {
        expect_forwardable(node, ReplicaId(other))?;
    }
    Ok(Plan { member, ..Need::Named { group, bucket }.into() })
}

/// The refusal has this node's number in `x-entangle-member`. That tells a client behind a load balancer that the request has
/// had no effect, and that another attempt may reach the right node.
fn expect_forwardable(node: &Node, other: ReplicaId) -> S3Result<()> {
    let membership = node.membership();
    let rows = node.nodes().map_err(|error| s3wire::error::read(&error))?;
    let reason = if !membership.has(other) || !membership.has(node.replica()) {
        "one of them is not a member"
    } else if membership.logic < LOGIC_WITH_MEMBER_FORWARDING {
        "that needs `entangle cluster upgrade`"
    } else if !rows.iter().any(|row| row.node.member.replica == other && !row.node.mesh.is_empty()) {
        "that node has no mesh address"
    } else {
        return Ok(());
    };
    let (own, other) = (node.replica().0, other.0);
    let message = format!(
        "Node {own} cannot forward the request to node {other}: {reason}. Give the address of node {other} in --endpoint."
    );
    let mut error = s3wire::error::custom("NotForwarded", StatusCode::SERVICE_UNAVAILABLE, message);
    error.set_headers(HeaderMap::from_iter([(MEMBER_HEADER, own.into())]));
    Err(error)
}

pub fn by_route(method: &Method, route: &str, query: &Query) -> Plan {
    let (name, rest) = route.split_once('/').unwrap_or((route, ""));
    let (first, second) = rest.split_once('/').unwrap_or((rest, ""));
    let decode = |text| percent_decode_str(text).decode_utf8_lossy();
    let in_path = decode(first);
    // These routes take the last value of a repeated parameter. Another one would check the location of the wrong bucket.
    let last = |wanted: &str| query.pairs().filter(|(name, _)| *name == wanted).map(|(_, value)| value).last();
    let need = match (name, method.is_safe()) {
        ("keys" | "roles" | "rotation" | "quotas" | "inline-limits" | "leading-slashes" | "founding" | "moves", _)
        | ("groups" | "locations" | "targets" | "kms-keys", false) => Need::Root,
        ("replication", false) if rest.is_empty() => Need::Root,
        ("backup-schedule" | "last-backup" | "strict", _) => Need::Root,
        ("tokens", _) if method == Method::DELETE => Need::Root,
        ("txn", false) => return Need::Here.peeking(Peek::Transaction),
        ("access-check", false) => return Need::Root.peeking(Peek::AccessCheck),
        ("erasures", false) => return Need::Here.peeking(Peek::Erasure),
        ("proof" | "place" | "erasures", true) => {
            let group = OrderKey::from_hex(rest).and_then(OrderKey::group);
            group.map_or(Need::Here, |group| Need::Named { group, bucket: None })
        }
        ("receipt", _) => object(Some(&in_path), Some(query.get("key").unwrap_or(&decode(second)))),
        // Without a key, the request asks about a change of the bucket.
        ("outcome", _) if last("key").is_none_or(str::is_empty) => Need::Root,
        ("outcome", _) => object(last("bucket"), last("key")),
        ("watch" | "log", _) => bucket(last("bucket")),
        ("imports", false) if second.is_empty() => return bucket(Some(&in_path)).peeking(Peek::Import),
        ("imports" | "snapshots", _) => bucket(Some(&in_path)),
        _ => Need::Here,
    };
    need.into()
}

fn bucket(name: Option<&str>) -> Need {
    match name {
        None | Some("") => Need::Here,
        Some(name) if is_bucket_name(name) => Need::Bucket(name.to_owned()),
        // Only the root says that a bucket does not exist.
        Some(_) => Need::Root,
    }
}

pub(super) fn object(name: Option<&str>, key: Option<&str>) -> Need {
    match bucket(name) {
        Need::Bucket(bucket) => Need::Object(bucket, key.unwrap_or_default().to_owned()),
        need => need,
    }
}
