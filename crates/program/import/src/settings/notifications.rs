//! Translates notification rules. A rule selects the same keys as in the source, or is left out.

use client::Error;
use client::xml::Element;
use events::Support;

use super::bucket::parse;
use super::document::{self, branch, find, leaf, meaning, url_decoded};
use super::{Bucket, Setting};
use crate::Severity;
use crate::store::retry;

const NOTIFICATION: Setting = ("notification", "NotificationConfiguration");

/// Before the switch-over, receivers would get each event twice: from the source, and from the import of the write.
pub(super) async fn carry(bucket: &Bucket<'_>) -> Result<(), Error> {
    let body = bucket.read_source(&bucket.path(), (NOTIFICATION.0, "")).await?;
    let given = body.filter(|body| !body.trim_ascii().is_empty()).map(|body| parse(&body)).transpose()?;
    let (rules, losses) = translate(&given.unwrap_or_default());
    for loss in losses {
        bucket.note(Severity::Skipped, "setting_changed", loss);
    }
    let existing = bucket.of_target(NOTIFICATION).await?;
    if existing.as_ref().map(meaning).unwrap_or_default() == meaning(&rules) || !has_targets(bucket, &rules).await? {
        return Ok(());
    }
    if existing.is_none() && !bucket.switch_over {
        bucket.note(Severity::Note, "awaits_switch_over", "a run with --switch-over sets the notification rules");
    } else if existing.is_none() || bucket.may_replace(NOTIFICATION.0, !rules.children.is_empty()).await? {
        bucket.write(NOTIFICATION.0, Some(document::write(&rules))).await?;
    }
    Ok(())
}

async fn has_targets(bucket: &Bucket<'_>, rules: &Element) -> Result<bool, Error> {
    let mut targets = retry(|| bucket.import.target.client().api().targets()).await?.into_inner().targets;
    targets.retain(|target| target.buckets.is_empty() || target.buckets.iter().any(|name| name == bucket.name));
    let mut is_complete = true;
    for Element { text: arn, .. } in rules.children.iter().filter_map(destination) {
        let is_minio = arn.starts_with("arn:minio:");
        let name = arn.rsplit(':').nth(usize::from(is_minio)).unwrap_or(arn);
        if !targets.iter().any(|target| target.name == name) {
            is_complete = false;
            let flag = if is_minio { " --format minio" } else { "" };
            let message = format!(
                "the notification rules need a target for {arn} that this bucket may use; run `entangle target add {name} URL{flag}`"
            );
            bucket.note(Severity::Skipped, "target_missing", message);
        }
    }
    Ok(is_complete)
}

/// The supported rules, and a message for each part that is left out.
fn translate(given: &Element) -> (Element, Vec<String>) {
    let (mut rules, mut losses) = (Vec::new(), Vec::new());
    for rule in &given.children {
        let Some(Element { name, text: arn, .. }) = destination(rule) else {
            losses.push(format!("notifications by {} are not supported; send events to a webhook or NATS", rule.name));
            continue;
        };
        let (prefix, suffix) = match filter(rule, arn) {
            Ok(filter) => filter,
            Err(pattern) => {
                losses.push(format!(
                    "the rule for {arn} is left out: no prefix and suffix equal its pattern {pattern:?}"
                ));
                continue;
            }
        };
        let mut parts = Vec::new();
        for Element { text: event, .. } in rule.children.iter().filter(|part| part.name == "Event") {
            match events::support(event) {
                Support::Occurs => parts.push(leaf("Event", event)),
                _ => losses.push(format!("the rule for {arn} loses the event {event}, which Entangle does not send")),
            }
        }
        if parts.is_empty() {
            continue;
        }
        let filters = [("prefix", prefix), ("suffix", suffix)].into_iter().filter(|(_, value)| !value.is_empty());
        let filters =
            filters.map(|(name, value)| branch("FilterRule", vec![leaf("Name", name), leaf("Value", &value)]));
        parts.extend(rule.value("Id").map(|id| leaf("Id", id)));
        parts.extend([leaf(name, arn), branch("Filter", vec![branch("S3Key", filters.collect())])]);
        rules.push(branch(&rule.name, parts));
    }
    (branch(NOTIFICATION.1, rules), losses)
}

fn destination(rule: &Element) -> Option<&Element> {
    ["Queue", "Topic", "CloudFunction"].into_iter().find_map(|name| rule.child(name))
}

/// The literal prefix and suffix of a rule, or else its pattern.
fn filter(rule: &Element, arn: &str) -> Result<(String, String), String> {
    let [prefix, suffix] = ["prefix", "suffix"].map(|wanted| {
        let mut parts = find(rule, "S3Key").into_iter().flat_map(|key| &key.children);
        let part = parts.find(|part| part.value("Name").is_some_and(|name| name.eq_ignore_ascii_case(wanted)));
        part.and_then(|part| part.value("Value")).unwrap_or_default()
    });
    if arn.starts_with("arn:minio:") {
        let (prefix, suffix) = (prefix.trim_end_matches('*'), suffix.trim_start_matches('*'));
        let is_pattern = prefix.contains(['*', '?']) || suffix.contains(['*', '?']);
        if is_pattern { Err(format!("{prefix}*{suffix}")) } else { Ok((prefix.to_owned(), suffix.to_owned())) }
    } else if arn.split(':').nth(4).is_some_and(|account| !account.is_empty()) {
        // Amazon S3, whose destinations have an account, keeps filters URL-encoded.
        Ok((url_decoded(prefix), url_decoded(suffix)))
    } else {
        Ok((prefix.to_owned(), suffix.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINIO: &str = "arn:minio:sqs::jobs:webhook";

    fn rule(arn: &str, name: &str, value: &str) -> Element {
        let filter = branch("FilterRule", vec![leaf("Name", name), leaf("Value", value)]);
        let filter = branch("Filter", vec![branch("S3Key", vec![filter])]);
        branch("QueueConfiguration", vec![leaf("Queue", arn), leaf("Event", "s3:ObjectCreated:*"), filter])
    }

    #[test]
    fn a_filter_selects_the_same_keys_or_is_reported() {
        for (arn, name, value, expected) in [
            (MINIO, "suffix", "*.jpg", Some(".jpg")),
            (MINIO, "prefix", "a+%3D/*", Some("a+%3D/")),
            (MINIO, "prefix", "users/*/in/", None),
            (MINIO, "suffix", ".jp?g", None),
            ("arn:aws:sqs:eu-west-1:123456789012:jobs", "Prefix", "a+b%3D%2B*", Some("a b=+*")),
            ("arn:aws:sqs:::jobs", "Prefix", "a+b%3D", Some("a+b%3D")),
        ] {
            let (rules, losses) = translate(&branch(NOTIFICATION.1, vec![rule(arn, name, value)]));
            assert_eq!(find(&rules, "Value").map(|found| found.text.as_str()), expected, "{value}");
            assert_eq!(losses.len(), usize::from(expected.is_none()), "{value}");
        }
    }

    #[test]
    fn events_and_destinations_that_entangle_lacks_are_reported() {
        let mut reads = rule(MINIO, "prefix", "a");
        reads.children.push(leaf("Event", "s3:ObjectAccessed:*"));
        let (rules, losses) = translate(&branch(NOTIFICATION.1, vec![reads, leaf("EventBridgeConfiguration", "")]));
        assert_eq!(meaning(&rules), meaning(&branch(NOTIFICATION.1, vec![rule(MINIO, "prefix", "a")])));
        assert_eq!(losses.len(), 2, "{losses:?}");
    }
}
