//! Object keys in messages.

/// Escapes control characters, so that the rest of a key after a line break cannot pass for output of the program.
pub(crate) fn one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for found in text.chars() {
        if found.is_control() { line.extend(found.escape_default()) } else { line.push(found) }
    }
    line
}
