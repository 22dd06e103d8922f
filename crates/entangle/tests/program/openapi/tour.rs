//! Sends the requests of a text file to a node, and validates them and their responses against the description.
//!
//! A step is a line `STATUS METHOD PATH [BODY]`, in which `<name>` stands for a variable. Indented lines below it add to it:
//!
//! - `header NAME VALUE` sends a header.
//! - `keep NAME POINTER` sets a variable to a field of the response, or to a header if `POINTER` has no slash.
//! - `until [POINTER [VALUE]]` repeats the request until it has the status, and the field has that JSON value or is not null.
//!
//! The first success of each operation also checks its described right: the next weaker caller must be refused.

use std::collections::{BTreeMap, BTreeSet};

use client::xml::Element;
use client::{Client, Credentials, Request};
use http::{HeaderMap, HeaderName, Method};
use serde_json::{Value, json};
use testkit::wait::{ensure, eventually};

use super::description::{Description, Operation, ROOT, in_repository};
use super::schema::violations;
use crate::support::{Serving, client};

const SECRET: &str = "the-secret-of-a-key-of-the-tour";

pub(super) struct Tour {
    anonymous: Client,
    without_rights: Client,
    monitor: Client,
    administrator: Client,
    variables: BTreeMap<String, String>,
    /// The operations whose right has been checked.
    guarded: BTreeSet<String>,
    validated: usize,
    violations: BTreeSet<String>,
}

pub(super) struct Step {
    pub(super) status: u16,
    pub(super) method: Method,
    pub(super) target: String,
    body: String,
    /// The words of each indented line.
    options: Vec<Vec<String>>,
}

struct Reply {
    status: u16,
    headers: HeaderMap,
    /// JSON, the elements of an error document, or the data of the first event. A string for other bodies, and null for none.
    body: Value,
}

impl Tour {
    pub(super) async fn start(node: &Serving) -> Self {
        let administrator = node.client();
        for (id, rights) in [("without-rights", json!({})), ("monitor", json!({ "monitor": true }))] {
            let key = json!({ "access_key": id, "secret_key": SECRET, "rights": rights });
            let request = Request::new(Method::POST, format!("{ROOT}/keys")).body(key.to_string());
            eventually(async || administrator.send_ok(request.clone()).await.map(drop)).await;
        }
        let with_key = |id: &str| client(node.endpoint(), Some(Credentials::new(id, SECRET)));
        Self {
            anonymous: client(node.endpoint(), None),
            without_rights: with_key("without-rights"),
            monitor: with_key("monitor"),
            administrator,
            variables: BTreeMap::new(),
            guarded: BTreeSet::new(),
            validated: 0,
            violations: BTreeSet::new(),
        }
    }

    pub(super) fn set(&mut self, name: &str, value: &str) {
        self.variables.insert(name.to_owned(), value.to_owned());
    }

    pub(super) fn get(&self, name: &str) -> &str {
        &self.variables[name]
    }

    pub(super) async fn follow(&mut self, file: &str) {
        let description = Description::load();
        for step in steps(file) {
            self.take(&description, &step).await;
        }
    }

    /// Fails with all violations at once.
    #[allow(clippy::print_stdout)]
    pub(super) fn finish(self) {
        println!("validated {} responses, with successes of {} operations", self.validated, self.guarded.len());
        assert!(self.violations.is_empty(), "{:#?}", self.violations);
    }

    async fn take(&mut self, description: &Description, step: &Step) {
        let (operation, request) = (description.find(&step.method, &step.target), self.request(step));
        self.violations.extend(check_request(description, &operation, &request));
        if step.status < 400 && self.guarded.insert(operation.id().to_owned()) {
            let weaker = match operation.right() {
                None => (self.without_rights.clone(), step.status),
                Some("administrator") => (self.monitor.clone(), 403),
                Some(_) => (self.without_rights.clone(), 403),
            };
            for (caller, status) in [(self.anonymous.clone(), 403), weaker] {
                self.exchange(description, step, &caller, status).await;
            }
        }
        let caller = if operation.right() == Some("monitor") { &self.monitor } else { &self.administrator }.clone();
        let reply = self.exchange(description, step, &caller, step.status).await;
        for words in step.options("keep") {
            let header = reply.headers.get(&words[1]).map(|value| json!(value.to_str().unwrap()));
            let value = header.as_ref().or_else(|| reply.body.pointer(&words[1]));
            let value = value.unwrap_or_else(|| panic!("no {} in {}; {:#?}", words[1], reply.body, self.violations));
            self.set(&words[0], &value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        }
    }

    /// Sends the request, again after a 503 or while the step waits, and validates every response.
    async fn exchange(&mut self, description: &Description, step: &Step, caller: &Client, status: u16) -> Reply {
        let (operation, request) = (description.find(&step.method, &step.target), self.request(step));
        let awaited = step.options("until").next().filter(|_| status == step.status);
        let reply = eventually(async || {
            let reply = Box::pin(send(caller, request.clone())).await;
            self.violations.extend(check_reply(description, &operation, &reply));
            self.validated += 1;
            let is_final = awaited.map_or(reply.status != 503, |words| reply.status == status && has(&reply, words));
            ensure(is_final, format!("{}: {} {}", step.target, reply.status, reply.body)).map(|()| reply)
        })
        .await;
        let name = format!("{} {} {}", step.method, step.target, step.body);
        if reply.status != status {
            self.violations.insert(format!("{name}: expected {status}, and got {} {}", reply.status, reply.body));
        } else if step.status >= 400 {
            let codes = operation.fields["responses"][status.to_string()]["description"].as_str().unwrap_or_default();
            let code = reply.body["Code"].as_str().unwrap_or_default();
            if !codes.contains(&format!("`{code}`")) {
                self.violations.insert(format!("{name}: {status} {code} is not described"));
            }
        }
        reply
    }

    fn request(&self, step: &Step) -> Request {
        let fill = |text: &str| {
            self.variables.iter().fold(text.to_owned(), |text, (name, value)| text.replace(&format!("<{name}>"), value))
        };
        let target = fill(&step.target);
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let mut request = Request::new(step.method.clone(), format!("{ROOT}{path}")).body(fill(&step.body));
        for (name, value) in query.split_terminator('&').map(|pair| pair.split_once('=').unwrap()) {
            request = request.query(name, value);
        }
        for words in step.options("header") {
            request = request.header(words[0].parse().unwrap(), fill(&words[1]).parse().unwrap());
        }
        request
    }
}

impl Step {
    fn options<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [String]> {
        self.options.iter().filter(move |words| words[0] == name).map(|words| &words[1..])
    }
}

pub(super) fn steps(file: &str) -> Vec<Step> {
    let text = std::fs::read_to_string(in_repository("crates/entangle/tests/program/openapi").join(file)).unwrap();
    let mut steps = Vec::<Step>::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if line.starts_with(' ') {
            let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            assert!(matches!(words[0].as_str(), "header" | "keep" | "until"), "{file}: {line}");
            steps.last_mut().unwrap().options.push(words);
        } else {
            let mut words = line.splitn(4, ' ');
            let mut next = || words.next().unwrap_or_default().to_owned();
            let (status, method) = (next().parse().unwrap(), next().parse().unwrap());
            steps.push(Step { status, method, target: next(), body: next(), options: Vec::new() });
        }
    }
    steps
}

/// Whether the response has what the words after `until` name.
fn has(reply: &Reply, words: &[String]) -> bool {
    let Some(pointer) = words.first() else { return true };
    let wanted = words.get(1).map(|text| serde_json::from_str::<Value>(text).unwrap());
    reply.body.pointer(pointer).is_some_and(|field| wanted.map_or(!field.is_null(), |wanted| *field == wanted))
}

async fn send(caller: &Client, request: Request) -> Reply {
    let mut response = caller.send(request).await.unwrap();
    let (status, headers) = (response.status.as_u16(), response.headers.clone());
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await.unwrap() {
        bytes.extend_from_slice(&chunk);
        if media_type(&headers) == "text/event-stream" {
            let text = String::from_utf8_lossy(&bytes);
            if let Some((data, _)) = text.split_once("\ndata: ").and_then(|(_, rest)| rest.split_once('\n')) {
                return Reply { status, headers, body: serde_json::from_str(data).unwrap() };
            }
        }
    }
    let body = match media_type(&headers) {
        _ if bytes.is_empty() => Value::Null,
        "application/json" => serde_json::from_slice(&bytes).unwrap(),
        "application/xml" => {
            Element::parse(&bytes).unwrap().children.into_iter().map(|child| (child.name, child.text)).collect()
        }
        _ => json!(String::from_utf8_lossy(&bytes)),
    };
    Reply { status, headers, body }
}

fn media_type(headers: &HeaderMap) -> &str {
    headers.get("content-type").map_or("", |value| value.to_str().unwrap().split(';').next().unwrap())
}

fn check_request(description: &Description, operation: &Operation<'_>, request: &Request) -> Vec<String> {
    let at = format!("{}: the request's ", operation.id());
    let mut given: Vec<(&str, &str)> = request.query.iter().map(|(name, _)| ("query", name.as_str())).collect();
    given.extend(request.headers.keys().map(|name| ("header", name.as_str())));
    let unknown = given.iter().filter(|(place, name)| !operation.has_parameter(place, name));
    let mut found: Vec<String> = unknown.map(|(_, name)| format!("{at}{name} is not described")).collect();
    for parameter in operation.parameters.iter().filter(|parameter| parameter["required"] == true) {
        if parameter["in"] != "path" && !given.iter().any(|(_, name)| parameter["name"] == *name) {
            found.push(format!("{at}{} is missing", parameter["name"]));
        }
    }
    let body = &operation.fields["requestBody"];
    if request.body.is_empty() {
        found.extend((body["required"] == true).then(|| format!("{at}body is missing")));
    } else if let Some(schema) = body["content"]["application/json"].get("schema") {
        let value = serde_json::from_slice(&request.body).unwrap();
        found.extend(violations(description, schema, &value, &format!("{at}body")));
    } else if body.is_null() {
        found.push(format!("{at}body is not described"));
    }
    found
}

fn check_reply(description: &Description, operation: &Operation<'_>, reply: &Reply) -> Vec<String> {
    let (at, responses) = (format!("{} {}: ", operation.id(), reply.status), &operation.fields["responses"]);
    let default = responses.get("default").filter(|_| reply.status >= 400);
    let Some(response) = responses.get(reply.status.to_string()).or(default) else {
        return vec![format!("{at}the status is not described")];
    };
    let response = description.resolve(response);
    let own_headers = reply.headers.keys().map(HeaderName::as_str).filter(|name| name.starts_with("x-entangle-"));
    let unknown = own_headers.filter(|name| response["headers"].get(name).is_none());
    let mut found: Vec<String> = unknown.map(|name| format!("{at}the header {name} is not described")).collect();
    let (content, media_type) = (&response["content"], media_type(&reply.headers));
    if operation.method == Method::HEAD || (content.is_null() && reply.body.is_null()) {
        return found;
    }
    match content.get(media_type).or_else(|| content.get("*/*")) {
        Some(media) => {
            let schema = media.get("x-data-schema").unwrap_or(&media["schema"]);
            found.extend(violations(description, schema, &reply.body, &format!("{at}body")));
        }
        None => found.push(format!("{at}the content type {media_type:?} is not described")),
    }
    found
}
