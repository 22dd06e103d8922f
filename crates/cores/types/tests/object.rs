//! The text form of user metadata.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use types::object::encoded_words;

#[test]
fn long_text_is_split_into_words_between_characters() {
    assert_eq!(encoded_words("Grüße"), "=?UTF-8?B?R3LDvMOfZQ==?=");
    let word = |count: usize| format!("=?UTF-8?B?{}?=", BASE64.encode("ü".repeat(count)));
    assert_eq!(encoded_words(&"ü".repeat(23)), word(23));
    assert_eq!(encoded_words(&"ü".repeat(50)), [word(22), word(22), word(6)].join(" "));
}
