//! Tokens for positions in a log.

use ledger::position::{Position, PositionError, Tokens};
use types::Timestamp;

#[test]
fn a_token_is_good_for_its_log_alone() {
    let (here, there) = (Tokens::new("a.example/log"), Tokens::new("b.example/log"));
    let position = Position { index: 7, timestamp: Timestamp(9) };
    let token = here.token(position);
    assert_eq!((token.len(), here.position(&token)), (Tokens::LEN, Ok(position)));
    assert_eq!(there.position(&token), Err(PositionError::OtherLog));
    assert_eq!(here.position(&token.replacen('A', "B", 1)), Err(PositionError::Version(5)));
    for text in ["", "0", &token[1..], &format!("{token}AAAA"), "not base64 at all, not even near"] {
        assert_eq!(here.position(text), Err(PositionError::Malformed), "{text}");
    }
}
