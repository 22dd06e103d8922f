//! Finds the operations of a real node by asking it, and compares them with the described ones.
//!
//! The router is code and has no list to read. So the node is asked for every path that can be built from the words in that
//! code and in the description. It routes a request unless it returns `NoSuchRoute` or `MethodNotAllowed`.

use std::collections::BTreeSet;

use client::{Client, Request};
use futures::future::join_all;
use http::{Method, StatusCode};
use testkit::wait::eventually;

use super::description::{Description, METHODS, ROOT};
use super::sources::{Literal, native_literals};
use crate::support::Place;

/// Stands for a path parameter. It is a valid bucket name, epoch and ID, and the number of the root group.
const PARAMETER: &str = "001";
/// A word that no route has.
const NO_WORD: &str = "no-such-word";

#[tokio::test]
async fn a_node_routes_exactly_the_described_operations() {
    let description = Description::load();
    let (mut described, mut words) = (BTreeSet::new(), Words::of_router());
    for operation in description.operations() {
        let mut segments: Vec<&str> = operation.path[1..]
            .split('/')
            .map(|segment| if segment.starts_with('{') { "*" } else { segment })
            .collect();
        // To the router, a bucket and a key are one parameter.
        segments.dedup();
        words.first.insert(segments[0].to_owned());
        words.later.extend(segments[1..].iter().filter(|word| **word != "*").map(|word| (*word).to_owned()));
        described.insert(format!("{} /{}", operation.method, segments.join("/")));
    }

    let place = Place::new();
    let node = place.serve(&[]);
    let routed = routed_operations(&node.client(), &words).await;
    let (undescribed, unrouted) = (&routed - &described, &described - &routed);
    assert!(undescribed.is_empty(), "docs/openapi.json lacks {undescribed:?}");
    assert!(unrouted.is_empty(), "the node does not route {unrouted:?}");

    // Otherwise a new route in the same style would stay unnoticed.
    assert_eq!(words, Words::of_router(), "a described path has a word that the search of the router's code misses");
}

/// Candidates for the segments of a path.
#[derive(Debug, Default, PartialEq)]
struct Words {
    first: BTreeSet<String>,
    later: BTreeSet<String>,
}

impl Words {
    fn of_router() -> Self {
        let mut words = Self::default();
        for Literal { before, text, after } in native_literals() {
            let word = text.trim_start_matches(ROOT).trim_matches('/');
            if word.is_empty() || !word.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-') {
                continue;
            }
            words.first.insert(word.to_owned());
            // As in the patterns `(Method::POST, "drain")` and `(_, "" | "diff")`.
            if after.contains("=>") && (before.ends_with(", ") || before.ends_with("| ")) {
                words.later.insert(word.to_owned());
            }
        }
        words
    }
}

/// Operations such as `POST /keys/*/secret`.
async fn routed_operations(client: &Client, words: &Words) -> BTreeSet<String> {
    let mut routed = BTreeSet::new();
    let mut add =
        |path: &str, methods: &[Method]| routed.extend(methods.iter().map(|method| format!("{method} {path}")));
    for first in &words.first {
        let (path, with_parameter) = (format!("/{first}"), format!("/{first}/*"));
        let (methods, with_parameter_methods) =
            (routed_methods(client, &path).await, routed_methods(client, &with_parameter).await);
        add(&path, &methods);
        add(&with_parameter, &with_parameter_methods);
        if methods.is_empty() && with_parameter_methods.is_empty() {
            continue;
        }
        for parent in [path, with_parameter] {
            // A parameter takes any word, so a word is a route of its own only if it makes a difference.
            let of_any_word = routed_methods(client, &format!("{parent}/{NO_WORD}")).await;
            let paths: Vec<String> = words.later.iter().map(|word| format!("{parent}/{word}")).collect();
            let found = join_all(paths.iter().map(|path| routed_methods(client, path))).await;
            for (path, methods) in paths.iter().zip(found).filter(|(_, methods)| *methods != of_any_word) {
                add(path, &methods);
            }
        }
    }
    routed
}

async fn routed_methods(client: &Client, path: &str) -> Vec<Method> {
    let (path, mut routed) = (format!("{ROOT}{}", path.replace('*', PARAMETER)), Vec::new());
    for method in METHODS {
        // No handler accepts this body, so that few requests change anything.
        let body = if method == Method::PUT || method == Method::POST { "?" } else { "" };
        let request = Request::new(method.clone(), &path).body(body);
        let (status, text) = eventually(async || send(client, request.clone()).await).await;
        if text.contains("<Code>NoSuchRoute</Code>") {
            return routed;
        }
        routed.extend((status != StatusCode::METHOD_NOT_ALLOWED).then_some(method));
    }
    routed
}

/// Fails if the node is too busy to say whether it has the route.
async fn send(client: &Client, request: Request) -> Result<(StatusCode, String), String> {
    let (path, response) = (request.path.clone(), client.send(request).await.map_err(|error| error.to_string())?);
    let status = response.status;
    let body = response.bytes(1 << 20).await.map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&body).into_owned();
    if status == StatusCode::SERVICE_UNAVAILABLE { Err(format!("{path}: {text}")) } else { Ok((status, text)) }
}
