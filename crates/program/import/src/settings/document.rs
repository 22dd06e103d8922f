//! Builds, writes and compares the XML documents of bucket settings.

use client::xml::Element;
use percent_encoding::percent_decode_str;
use quick_xml::escape::escape;

pub(super) fn leaf(name: &str, text: &str) -> Element {
    Element { name: name.to_owned(), text: text.to_owned(), children: Vec::new() }
}

pub(super) fn branch(name: &str, children: Vec<Element>) -> Element {
    Element { name: name.to_owned(), text: String::new(), children }
}

/// The first element of this name at any depth.
pub(super) fn find<'a>(element: &'a Element, name: &str) -> Option<&'a Element> {
    element.child(name).or_else(|| element.children.iter().find_map(|child| find(child, name)))
}

pub(super) fn url_decoded(text: &str) -> String {
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

pub(super) fn write(element: &Element) -> String {
    let Element { name, text, children } = element;
    let content = if children.is_empty() { escape(text).into_owned() } else { children.iter().map(write).collect() };
    format!("<{name}>{content}</{name}>")
}

/// What a document says, without the order, the empty elements and the IDs in which stores differ when they return it.
pub(super) fn meaning(root: &Element) -> Vec<Vec<String>> {
    let mut parts: Vec<_> = root.children.iter().map(leaves).filter(|leaves| !leaves.is_empty()).collect();
    parts.sort();
    parts
}

fn leaves(element: &Element) -> Vec<String> {
    let Element { name, text, children } = element;
    let mut found: Vec<String> = match name.as_str() {
        "ID" | "Id" => Vec::new(),
        _ if children.is_empty()
            && (text.is_empty() || (text == "false" && !["Key", "Prefix", "Value"].contains(&name.as_str()))) =>
        {
            Vec::new()
        }
        "Date" => vec![format!("Date={}", text.split('T').next().unwrap_or_default())],
        "Name" => vec![format!("Name={}", text.to_ascii_lowercase())],
        _ if children.is_empty() => vec![format!("{name}={text}")],
        "Filter" | "And" => children.iter().flat_map(leaves).collect(),
        "Tag" | "FilterRule" => vec![children.iter().flat_map(leaves).collect::<Vec<_>>().join("\0")],
        _ => children.iter().flat_map(leaves).map(|leaf| format!("{name}/{leaf}")).collect(),
    };
    found.sort();
    found
}
