//! A command is refused if the tags by which it was authorized have changed.

use catalog::query;
use types::command::{AccessVersion, SeenTags, VersionSelector};
use types::{Op, Refusal};

use crate::common::ops::{copy_object, delete, put, put_object, tags};
use crate::common::{BUCKET, World};

const CLEAN: &[(&str, &str)] = &[("scan", "clean")];

fn tagged(body: &str, pairs: &[(&str, &str)]) -> Op {
    let mut put = put_object(BUCKET, "key", body);
    put.attributes.tags = tags(pairs);
    Op::PutObject(put)
}

/// Makes the next commands depend on these tags of `key`.
fn depend_on(world: &mut World, version: Option<VersionSelector>, pairs: &[(&str, &str)]) {
    let access = query::bucket(&world.state, BUCKET).unwrap().unwrap().access();
    let tags = vec![SeenTags::new("key", version, &tags(pairs))];
    world.judged = vec![AccessVersion { bucket: BUCKET.to_owned(), access, tags }];
}

#[test]
fn a_write_needs_the_tags_that_were_seen_but_not_the_same_version() {
    let mut world = World::versioned();
    let copy = || Op::CopyObject(copy_object("key", "copy"));
    depend_on(&mut world, None, &[]);
    let first = Some(VersionSelector::Id(world.written(tagged("first", CLEAN)).order));
    assert_eq!(world.refused(put("key", "over")), Refusal::AccessChanged);

    depend_on(&mut world, None, CLEAN);
    world.written(tagged("second", CLEAN));
    world.written(copy());
    world.written(tagged("denied", &[("scanc", "lean")]));
    for op in [copy(), put("key", "over"), delete(BUCKET, "key", None)] {
        assert_eq!(world.refused(op), Refusal::AccessChanged);
    }
    assert_eq!((world.read("key").as_deref(), world.read("copy").as_deref()), (Some("denied"), Some("second")));

    depend_on(&mut world, first, CLEAN);
    assert_eq!(world.delete("key", first).refused, None);
    assert_eq!(world.refused(delete(BUCKET, "key", first)), Refusal::AccessChanged);
}

#[test]
fn a_command_depends_only_on_a_bounded_number_of_its_own_keys() {
    let mut world = World::new();
    depend_on(&mut world, None, &[]);
    assert!(matches!(world.refused(put("other", "x")), Refusal::Invalid(_)));
    world.judged[0].tags = vec![SeenTags::new("key", None, &[]); SeenTags::COUNT_MAX + 1];
    assert!(matches!(world.refused(put("key", "x")), Refusal::Invalid(_)));
    world.judged[0].tags.pop();
    world.written(put("key", "x"));
}
