//! Names and dates in the sentence that describes a receipt.

use ledger::receipt::{Printable, Utc};
use types::Timestamp;

#[test]
fn a_name_cannot_go_on_with_a_sentence_of_its_own() {
    assert_eq!(Printable("a/Köln_(1)+2.jpg").to_string(), "a/Köln_(1)+2.jpg");
    assert_eq!(Printable("x was 5% \u{202e}\u{5d0}\n\u{a0}").to_string(), "x%20was%205%25%20%E2%80%AE%D7%90%0A%C2%A0");
}

#[test]
fn dates_are_civil() {
    for (secs, text) in [
        (0, "1970-01-01T00:00:00.000Z"),
        (951_782_400, "2000-02-29T00:00:00.000Z"),
        (951_868_799, "2000-02-29T23:59:59.000Z"),
        (951_868_800, "2000-03-01T00:00:00.000Z"),
        (1_735_689_599, "2024-12-31T23:59:59.000Z"),
        (4_107_542_400, "2100-03-01T00:00:00.000Z"),
    ] {
        assert_eq!(Utc(Timestamp(secs * 1_000_000_000)).to_string(), text);
    }
    assert_eq!(Utc(Timestamp(1_234_567_890)).to_string(), "1970-01-01T00:00:01.234Z");
    assert_eq!(Utc(Timestamp(u64::MAX)).to_string(), "2554-07-21T23:34:33.709Z");
}
