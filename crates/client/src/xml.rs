//! Reads S3's XML responses into a tree. Text is kept exactly, because keys and tags may begin or end with spaces.

use quick_xml::Reader;
use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::{BytesStart, Event};

use crate::Error;

const DEPTH_MAX: usize = 16;
/// An element takes many times more memory than its tags do. A page of a listing has about 20,000.
const ELEMENTS_MAX: usize = 500_000;

/// An element without its attributes. Lookups ignore the case of names.
#[derive(Clone, Debug, Default)]
pub struct Element {
    /// Without a namespace prefix.
    pub name: String,
    /// The text directly inside it, with entities resolved.
    pub text: String,
    /// In the order of the document.
    pub children: Vec<Self>,
}

impl Element {
    /// The root of a document. A document that is cut short, too deep or too large gives [`Error::Unexpected`].
    pub fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let invalid = |error: &dyn std::fmt::Display| Error::Unexpected(format!("invalid XML: {error}"));
        let mut reader = Reader::from_str(std::str::from_utf8(bytes).map_err(|error| invalid(&error))?);
        reader.config_mut().expand_empty_elements = true;
        let mut open: Vec<Self> = Vec::new();
        let mut elements = 0;
        loop {
            let text = match reader.read_event().map_err(|error| invalid(&error))? {
                Event::Start(_) if open.len() == DEPTH_MAX => return Err(invalid(&"it is nested too deeply")),
                Event::Start(_) if elements == ELEMENTS_MAX => {
                    return Err(Error::Unexpected(format!("the XML document has more than {ELEMENTS_MAX} elements")));
                }
                Event::Start(start) => {
                    elements += 1;
                    open.push(Self::named(&start));
                    continue;
                }
                Event::End(_) => match (open.pop(), open.last_mut()) {
                    (Some(element), Some(parent)) => {
                        parent.children.push(element);
                        continue;
                    }
                    (root, _) => return root.ok_or_else(|| invalid(&"it has no root")),
                },
                Event::Text(text) => text.into_inner(),
                Event::CData(text) => text.into_inner(),
                Event::GeneralRef(reference) => match reference.resolve_char_ref().map_err(|error| invalid(&error))? {
                    Some(character) => character.to_string().into(),
                    None => resolve_predefined_entity(&reference)
                        .ok_or_else(|| invalid(&"it has an unknown entity"))?
                        .into(),
                },
                Event::Eof => return Err(invalid(&"it ends early")),
                _ => continue,
            };
            if let Some(element) = open.last_mut() {
                element.text.push_str(&text);
            }
        }
    }

    /// The first child of this name.
    #[must_use]
    pub fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.name.eq_ignore_ascii_case(name))
    }

    /// The text of the first child of this name, unless it is empty.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<&str> {
        self.child(name).map(|child| child.text.as_str()).filter(|text| !text.is_empty())
    }

    /// The same, for a child that must be there.
    pub fn required(&self, name: &str) -> Result<&str, Error> {
        self.value(name).ok_or_else(|| Error::Unexpected(format!("<{}> has no <{name}>", self.name)))
    }

    /// The children of the first child of this name.
    #[must_use]
    pub fn items(&self, name: &str) -> &[Self] {
        self.child(name).map_or(&[], |list| list.children.as_slice())
    }

    fn named(start: &BytesStart<'_>) -> Self {
        Self { name: start.local_name().as_ref().to_owned(), ..Self::default() }
    }
}
