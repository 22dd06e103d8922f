//! Edits the replication rules of a bucket, and keeps those that were set in other ways.

use client::xml::Element;
use client::{Error, Request};
use http::Method;

use crate::bucket_path::checked_name;
use crate::exit::Failure;
use crate::remote::Remote;

const ARN_PREFIX: &str = "arn:aws:s3:::";
const DOCUMENT_LEN_MAX: usize = 1 << 20;

pub(super) struct Rules {
    path: String,
    role: String,
    rules: Vec<Element>,
}

impl Rules {
    pub(super) async fn read(remote: &Remote, bucket: &str) -> Result<Self, Failure> {
        let path = format!("/{}", checked_name(bucket)?);
        let read = async {
            let response = remote.client.send_ok(Request::new(Method::GET, &path).query("replication", "")).await?;
            Element::parse(&response.bytes(DOCUMENT_LEN_MAX).await?)
        };
        let document = match read.await {
            Err(Error::Refused(refused)) if refused.code == "ReplicationConfigurationNotFoundError" => {
                Element::default()
            }
            document => document.map_err(|error| remote.failure(&error))?,
        };
        let role = document.value("Role").unwrap_or_default().to_owned();
        Ok(Self { path, role, rules: document.children.into_iter().filter(|child| child.name == "Rule").collect() })
    }

    /// Adds a rule with the name of its target, in place of an earlier one of that name. It keeps that rule's priority and position,
    /// so that a command which only changes the store's key leaves the rules as they are.
    pub(super) fn set(&mut self, name: &str, prefix: &str, delete_markers: bool, kms: bool) {
        let is_replaced = |rule: &Element| rule.value("ID") == Some(name) && target_of(rule) == name;
        let priority_of = |rule: &Element| rule.value("Priority")?.parse::<i32>().ok();
        let position = self.rules.iter().position(is_replaced).unwrap_or(self.rules.len());
        let earlier = self.rules.get(position).and_then(priority_of);
        self.rules.retain(|rule| !is_replaced(rule));
        let highest = self.rules.iter().filter_map(priority_of).max();
        let priority = earlier.unwrap_or(highest.unwrap_or(0).saturating_add(1));
        let status = |is_on| vec![leaf("Status", if is_on { "Enabled" } else { "Disabled" })];
        let mut children = vec![
            leaf("ID", name),
            leaf("Status", "Enabled"),
            leaf("Priority", &priority.to_string()),
            parent("Filter", vec![leaf("Prefix", prefix)]),
            parent("DeleteMarkerReplication", status(delete_markers)),
            parent("Destination", vec![leaf("Bucket", &format!("{ARN_PREFIX}{name}"))]),
        ];
        children.extend(
            kms.then(|| parent("SourceSelectionCriteria", vec![parent("SseKmsEncryptedObjects", status(true))])),
        );
        self.rules.insert(position, parent("Rule", children));
    }

    /// Whether the target has a rule other than the one that [`Rules::set`] would replace, or that rule passes on anything that the
    /// new one would not.
    pub(super) fn select_other_keys(&self, name: &str, prefix: &str, delete_markers: bool, kms: bool) -> bool {
        let is_enabled = |setting: &Element| setting.value("Status") == Some("Enabled");
        self.rules.iter().filter(|rule| target_of(rule) == name).any(|rule| {
            let filter = rule.child("Filter").unwrap_or(rule);
            let selected = filter.child("And").unwrap_or(filter).value("Prefix").unwrap_or_default();
            // S3's first form of a rule lacks the element, and always passes delete markers on.
            let has_markers = rule.child("DeleteMarkerReplication").is_none_or(is_enabled);
            let criteria = rule.child("SourceSelectionCriteria");
            let has_kms = criteria.and_then(|it| it.child("SseKmsEncryptedObjects")).is_some_and(is_enabled);
            rule.value("ID") != Some(name)
                || !selected.starts_with(prefix)
                || (has_markers && !delete_markers)
                || (has_kms && !kms)
        })
    }

    /// Removes the rules for one target or for all, and returns the names of those targets.
    pub(super) fn remove(&mut self, target: Option<&str>) -> Vec<String> {
        let removed = self.rules.extract_if(.., |rule| target.is_none_or(|target| target_of(rule) == target));
        let mut names: Vec<String> = removed.map(|rule| target_of(&rule).to_owned()).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    pub(super) async fn write(self, remote: &Remote) -> Result<(), Error> {
        let request = if self.rules.is_empty() {
            Request::new(Method::DELETE, self.path)
        } else {
            let children = [leaf("Role", &self.role)].into_iter().chain(self.rules).collect();
            Request::new(Method::PUT, self.path).body(serialize(&parent("ReplicationConfiguration", children)))
        };
        remote.client.send_ok(request.query("replication", "")).await.map(drop)
    }
}

fn target_of(rule: &Element) -> &str {
    let arn = rule.child("Destination").and_then(|destination| destination.value("Bucket")).unwrap_or_default();
    arn.strip_prefix(ARN_PREFIX).unwrap_or(arn)
}

fn leaf(name: &str, text: &str) -> Element {
    Element { name: name.to_owned(), text: text.to_owned(), children: Vec::new() }
}

fn parent(name: &str, children: Vec<Element>) -> Element {
    Element { name: name.to_owned(), text: String::new(), children }
}

fn serialize(Element { name, text, children }: &Element) -> String {
    // A parser would read a carriage return as a line feed.
    let escape = |character: char| match character {
        '&' | '<' | '>' | '\r' => format!("&#{};", u32::from(character)),
        other => other.to_string(),
    };
    let inner: String = text.chars().map(escape).chain(children.iter().map(serialize)).collect();
    format!("<{name}>{inner}</{name}>")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_that_is_set_again_keeps_its_priority_and_position() {
        let mut rules = Rules { path: String::new(), role: String::new(), rules: Vec::new() };
        let texts = |rules: &Rules| rules.rules.iter().map(serialize).collect::<Vec<_>>();
        rules.set("first", "", true, false);
        rules.set("second", "keep/", false, false);
        let before = texts(&rules);
        rules.set("first", "", true, false);
        assert_eq!(texts(&rules), before);
    }

    #[test]
    fn a_new_address_gets_nothing_that_the_new_rule_leaves_out() {
        let mut rules = Rules { path: String::new(), role: String::new(), rules: Vec::new() };
        rules.set("copy", "a/", true, true);
        for (prefix, delete_markers, kms, is_refused) in [
            ("a/", true, true, false),
            ("", true, true, false),
            ("a/b/", true, true, true),
            ("a/", false, true, true),
            ("a/", true, false, true),
        ] {
            assert_eq!(rules.select_other_keys("copy", prefix, delete_markers, kms), is_refused, "{prefix}");
        }
    }
}
