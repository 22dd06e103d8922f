//! Reduces the source's lifecycle rules to what Entangle supports. The result never deletes more than the source's rules.

use client::xml::Element;

use super::document::{branch, leaf};

/// The most noncurrent versions that a rule can keep.
const KEEP_MAX: u32 = 100;
const CRITERIA: [&str; 4] = ["Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan"];

/// The supported rules, and a message for each part that is left out.
pub(super) fn translate(source: Element) -> (Element, Vec<String>) {
    let (mut rules, mut losses) = (Vec::new(), Vec::new());
    for (index, given) in source.children.into_iter().filter(|child| child.name == "Rule").enumerate() {
        let name = given.value("ID").map_or_else(|| (index + 1).to_string(), str::to_owned);
        rules.extend(rule(given, &mut |loss| losses.push(format!("lifecycle rule {name}: {loss}"))));
    }
    (branch("LifecycleConfiguration", rules), losses)
}

/// Removes the actions that only change where objects are stored. Returns whether there were any.
pub(super) fn remove_transitions(configuration: &mut Element) -> bool {
    let is_transition = |part: &Element| {
        matches!(part.name.as_str(), "Transition" | "NoncurrentVersionTransition") && !part.children.is_empty()
    };
    let had_any = configuration.children.iter().flat_map(|rule| &rule.children).any(is_transition);
    configuration.children.iter_mut().for_each(|rule| rule.children.retain(|part| !is_transition(part)));
    had_any
}

/// Disables every rule.
pub(super) fn disable(configuration: &mut Element) {
    for part in configuration.children.iter_mut().flat_map(|rule| &mut rule.children) {
        if part.name == "Status" {
            "Disabled".clone_into(&mut part.text);
        }
    }
}

fn rule(given: Element, report: &mut dyn FnMut(String)) -> Option<Element> {
    let (mut header, mut criteria, mut actions) = (Vec::new(), Vec::new(), Vec::new());
    for part in given.children {
        match part.name.as_str() {
            "ID" | "Status" => header.push(part),
            "Prefix" => criteria.push(part),
            "Filter" => {
                for criterion in part.children {
                    if criterion.name == "And" { criteria.extend(criterion.children) } else { criteria.push(criterion) }
                }
            }
            "Expiration" => actions.extend(expiration(part, report)),
            "NoncurrentVersionExpiration" => actions.extend(noncurrent(&part, report)),
            "AbortIncompleteMultipartUpload" => actions.push(part),
            _ if part.children.is_empty() && part.text.is_empty() => {}
            other => report(format!("{other} is not supported, and is left out")),
        }
    }
    criteria.retain(|criterion| !criterion.children.is_empty() || !criterion.text.is_empty());
    if let Some(unknown) = criteria.iter().find(|criterion| !CRITERIA.contains(&criterion.name.as_str())) {
        report(format!("the filter {} is not supported, so the rule is left out", unknown.name));
        return None;
    }
    if criteria.iter().any(|criterion| criterion.name != "Prefix") {
        actions.retain(|action| {
            let is_unfiltered =
                action.name == "AbortIncompleteMultipartUpload" || action.child("ExpiredObjectDeleteMarker").is_some();
            if is_unfiltered {
                report(format!("its {} cannot have a filter on tags or sizes, and is left out", action.name));
            }
            !is_unfiltered
        });
    }
    if actions.is_empty() {
        return None;
    }
    header.push(branch("Filter", if criteria.len() > 1 { vec![branch("And", criteria)] } else { criteria }));
    header.extend(actions);
    Some(branch("Rule", header))
}

fn expiration(given: Element, report: &mut dyn FnMut(String)) -> Option<Element> {
    let mut kept: Option<Element> = None;
    for part in given.children.into_iter().filter(|part| !matches!(part.text.as_str(), "" | "false" | "0")) {
        match part.name.as_str() {
            // An age also removes delete markers that are alone.
            "Days" | "Date" => kept = Some(part),
            "ExpiredObjectDeleteMarker" => kept = kept.or(Some(part)),
            other => report(format!("{other} is not supported, and is left out")),
        }
    }
    Some(branch("Expiration", vec![kept?]))
}

fn noncurrent(given: &Element, report: &mut dyn FnMut(String)) -> Option<Element> {
    let number = |name| given.value(name).filter(|text| *text != "0");
    let (days, keep) =
        (number("NoncurrentDays"), number("NewerNoncurrentVersions").or(number("MaxNoncurrentVersions")));
    if keep.is_some_and(|keep| !keep.parse().is_ok_and(|keep: u32| keep <= KEEP_MAX)) {
        report(format!(
            "at most {KEEP_MAX} noncurrent versions can be kept, so NoncurrentVersionExpiration is left out"
        ));
        return None;
    }
    if days.is_none() {
        keep?;
        report("surplus noncurrent versions are removed after a day instead of at once".to_owned());
    }
    let mut parts = vec![leaf("NoncurrentDays", days.unwrap_or("1"))];
    parts.extend(keep.map(|keep| leaf("NewerNoncurrentVersions", keep)));
    Some(branch("NoncurrentVersionExpiration", parts))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::document::{meaning, write};
    use super::*;

    fn translated(rule: &str) -> (Element, Vec<String>) {
        let text =
            format!("<LifecycleConfiguration><Rule><Status>Enabled</Status>{rule}</Rule></LifecycleConfiguration>");
        translate(Element::parse(text.as_bytes()).unwrap())
    }

    #[test]
    fn a_transition_is_no_loss() {
        let actions = ["Transition", "Expiration"].map(|name| branch(name, vec![leaf("Days", "1")]));
        let mut given = branch("LifecycleConfiguration", vec![branch("Rule", actions.into())]);
        assert!(remove_transitions(&mut given));
        let (rules, losses) = translate(given);
        assert!(losses.is_empty() && rules.children[0].child("Expiration").is_some(), "{losses:?}");
    }

    #[test]
    fn unsupported_actions_are_reported_and_the_rest_is_kept() {
        let (mut rules, losses) = translated(
            "<Prefix>a &amp; b</Prefix><Transition><Days>1</Days></Transition>\
             <Expiration><Days>9</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration>",
        );
        assert_eq!(losses.len(), 2, "{losses:?}");
        let enabled = meaning(&rules);
        disable(&mut rules);
        assert_ne!(meaning(&rules), enabled);
        assert_eq!(
            write(&rules.children[0]),
            "<Rule><Status>Disabled</Status><Filter><Prefix>a &amp; b</Prefix></Filter><Expiration><Days>9</Days></Expiration></Rule>"
        );
    }

    #[test]
    fn a_rule_that_would_delete_more_is_left_out() {
        for rule in [
            "<Filter><And><Prefix>a</Prefix><Colour>red</Colour></And></Filter><Expiration><Days>1</Days></Expiration>",
            "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>\
             <NewerNoncurrentVersions>500</NewerNoncurrentVersions></NoncurrentVersionExpiration>",
        ] {
            let (rules, losses) = translated(rule);
            assert_eq!((rules.children.len(), losses.len()), (0, 1), "{rule}");
        }
    }
}
