//! Puts that stand for a copy from another group.

use types::command::{Condition, PutObject, SourceRead};

use super::*;
use crate::common::token;

fn copied(read: SourceRead, body: &str) -> PutObject {
    PutObject { source: Some(Box::new(read)), ..ops::put_object(BUCKET, "copy", body) }
}

#[test]
fn the_first_attempt_decides_whatever_a_later_one_has_read() {
    let mut world = World::new();
    world.written(ops::put("source", "first"));
    let first = world.call(Op::CopyObject(ops::copy_object("source", "copy")), token("done", 1));
    let refused = world.call(Op::PutObject(copied(SourceRead::NoSuchKey, "")), token("refused", 2));
    assert_eq!(refused, Outcome::Refused(Refusal::NoSuchKey));
    for read in [SourceRead::Found(None), SourceRead::PreconditionFailed, SourceRead::Skipped] {
        let op = Op::PutObject(copied(read, "second"));
        assert_eq!(catalog::logic_needed(&op), 7);
        assert_eq!(world.call(op.clone(), token("done", 1)), first);
        assert_eq!(world.call(op, token("refused", 2)), refused);
    }
    assert_eq!(world.read("copy").unwrap(), "first");
}

#[test]
fn an_attempt_without_the_current_bytes_can_be_repeated() {
    let mut world = World::new();
    let [old, current] = ["old", "current"].map(|body| world.written(ops::put("copy", body)).order);
    let onto_itself = |version| PutObject {
        condition: Condition { if_version: Some(version), ..Condition::default() },
        ..copied(SourceRead::Found(Some(version)), "body")
    };
    for put in [copied(SourceRead::Skipped, ""), onto_itself(old)] {
        assert_eq!(world.call(Op::PutObject(put), token("call", 1)), Outcome::Refused(Refusal::SourceChanged));
    }
    let outcome = world.call(Op::PutObject(onto_itself(current)), token("call", 1));
    assert!(matches!(outcome, Outcome::Written(written) if written.source_version == Some(current)));
}
