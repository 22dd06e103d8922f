//! Reads the description, and finds its operations.

use std::path::{Path, PathBuf};

use http::Method;
use serde_json::Value;

/// The prefix of the description's paths.
pub(super) const ROOT: &str = "/_entangle/v1";

pub(super) const METHODS: [Method; 6] =
    [Method::GET, Method::HEAD, Method::PUT, Method::POST, Method::DELETE, Method::PATCH];

/// The parsed `docs/openapi.json`.
pub(super) struct Description {
    pub(super) document: Value,
}

/// One method of one path.
pub(super) struct Operation<'a> {
    pub(super) method: Method,
    pub(super) path: &'a str,
    pub(super) fields: &'a Value,
    /// Its own parameters and those of its path.
    pub(super) parameters: Vec<&'a Value>,
}

impl Description {
    pub(super) fn load() -> Self {
        let text = std::fs::read_to_string(in_repository("docs/openapi.json")).unwrap();
        Self { document: serde_json::from_str(&text).unwrap() }
    }

    pub(super) fn operations(&self) -> Vec<Operation<'_>> {
        let mut operations = Vec::new();
        for (path, item) in self.document["paths"].as_object().unwrap() {
            for method in METHODS {
                let Some(fields) = item.get(method.as_str().to_lowercase()) else { continue };
                let listed = items(&item["parameters"]).iter().chain(items(&fields["parameters"]));
                let parameters = listed.map(|parameter| self.resolve(parameter)).collect();
                operations.push(Operation { method, path, fields, parameters });
            }
        }
        operations
    }

    /// The operation of a path with a query.
    pub(super) fn find(&self, method: &Method, target: &str) -> Operation<'_> {
        let segments: Vec<&str> = target.split('?').next().unwrap().split('/').collect();
        let has_path = |operation: &Operation<'_>| {
            let template: Vec<&str> = operation.path.split('/').collect();
            // A key and the index of a tile may have slashes.
            let is_open = operation.path.ends_with("{key}") || operation.path.ends_with("{index}");
            (template.len() == segments.len() || (is_open && template.len() < segments.len()))
                && template.iter().zip(&segments).all(|(wanted, given)| wanted == given || wanted.starts_with('{'))
        };
        let found = self.operations().into_iter().find(|operation| operation.method == *method && has_path(operation));
        found.unwrap_or_else(|| panic!("{method} {target} is not described"))
    }

    /// What `value` refers to, or else `value`.
    pub(super) fn resolve<'a>(&'a self, value: &'a Value) -> &'a Value {
        let Some(reference) = value["$ref"].as_str() else { return value };
        let target = reference.strip_prefix('#').and_then(|pointer| self.document.pointer(pointer));
        target.unwrap_or_else(|| panic!("the description has no {reference}"))
    }
}

impl<'a> Operation<'a> {
    pub(super) fn id(&self) -> &'a str {
        self.fields["operationId"].as_str().unwrap()
    }

    /// `monitor`, `administrator`, an S3 action, or `None` if any credentials suffice.
    pub(super) fn right(&self) -> Option<&'a str> {
        self.fields["security"][0]["sigv4"][0].as_str()
    }

    /// `place` is `query` or `header`.
    pub(super) fn has_parameter(&self, place: &str, name: &str) -> bool {
        self.parameters.iter().any(|parameter| parameter["in"] == place && parameter["name"] == name)
    }
}

/// The items of a list that may be absent.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}
