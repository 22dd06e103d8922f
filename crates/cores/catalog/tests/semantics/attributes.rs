//! Attributes of objects: tags, and how they are changed in place, copied and carried through an upload.

use catalog::query;
use catalog::rows::ObjectRow;
use types::attributes::{Attributes, CannedAcl, ObjectChange};
use types::command::{Condition, CopyObject, CreateUpload, PutObject, VersionSelector};
use types::{Op, OrderKey, Outcome, Refusal};

use crate::common::ops::*;
use crate::common::{World, token};

const NULL: Option<VersionSelector> = Some(VersionSelector::Null);

fn row(world: &World, key: &str, version: Option<VersionSelector>) -> ObjectRow {
    query::object(&world.state, "bucket", key, version).unwrap().unwrap()
}

fn put_tagged(key: &str, body: &str, pairs: &[(&str, &str)]) -> Op {
    let attributes = Attributes { tags: tags(pairs), ..Attributes::default() };
    Op::PutObject(PutObject { attributes, ..put_object("bucket", key, body) })
}

fn tag(key: &str, version: Option<VersionSelector>, pairs: &[(&str, &str)]) -> Op {
    change(key, version, ObjectChange::Tags(tags(pairs)))
}

fn id(order: OrderKey) -> VersionSelector {
    VersionSelector::Id(order)
}

#[test]
fn a_change_of_tags_leaves_the_rest_of_the_object_as_it_is() {
    let mut world = World::new();
    world.written(put_tagged("key", "body", &[("a", "1"), ("b", "")]));
    let before = row(&world, "key", None);
    assert_eq!(before.attributes.tags, tags(&[("a", "1"), ("b", "")]));
    assert_eq!(world.run(tag("key", None, &[("c", "2")])), Outcome::Changed(VersionSelector::Null));
    let after = row(&world, "key", None);
    assert_eq!(after.attributes.tags, tags(&[("c", "2")]));
    assert_eq!(ObjectRow { attributes: before.attributes.clone(), ..after }, before);
    world.written(put("key", "new"));
    assert_eq!(row(&world, "key", None).attributes, Attributes::default(), "an overwrite brings its own");
}

#[test]
fn any_version_is_changed_where_it_stands() {
    let mut world = World::new();
    world.written(put("key", "null"));
    world.run(enable("bucket"));
    let one = world.written(put("key", "one")).order;
    let two = world.written(put("key", "two")).order;
    assert_eq!(world.run(tag("key", Some(id(one)), &[("v", "one")])), Outcome::Changed(id(one)));
    assert_eq!(world.run(tag("key", NULL, &[("v", "null")])), Outcome::Changed(VersionSelector::Null));
    assert_eq!(world.run(tag("key", None, &[("v", "two")])), Outcome::Changed(id(two)));
    for (version, value) in [(Some(id(one)), "one"), (NULL, "null"), (Some(id(two)), "two"), (None, "two")] {
        assert_eq!(row(&world, "key", version).attributes.tags, tags(&[("v", value)]));
        assert_eq!(world.read_version("key", version).unwrap(), value);
    }
    // What the current row knows of the version null survived.
    world.delete("key", Some(id(two)));
    world.delete("key", Some(id(one)));
    assert_eq!(row(&world, "key", None).attributes.tags, tags(&[("v", "null")]), "they go up with their version");
}

#[test]
fn what_is_not_there_has_no_attributes() {
    let mut world = World::versioned();
    assert_eq!(world.refused(tag("key", None, &[])), Refusal::NoSuchKey);
    assert_eq!(world.refused(tag("key", NULL, &[])), Refusal::NoSuchVersion);
    let one = world.written(put("key", "one")).order;
    let marker = world.delete("key", None).order;
    assert_eq!(world.refused(tag("key", None, &[])), Refusal::NoSuchKey);
    assert_eq!(world.refused(tag("key", Some(id(marker)), &[])), Refusal::DeleteMarker);
    assert_eq!(world.run(tag("key", Some(id(one)), &[("a", "")])), Outcome::Changed(id(one)));
}

#[test]
fn a_copy_takes_the_tags_along_unless_others_are_given() {
    let mut world = World::new();
    let attributes = Attributes { tags: tags(&[("a", "1")]), acl: CannedAcl::PublicRead, ..Attributes::default() };
    world.written(Op::PutObject(PutObject { attributes, ..put_object("bucket", "from", "x") }));
    world.written(Op::CopyObject(copy_object("from", "to")));
    let copied = row(&world, "to", None).attributes;
    assert_eq!((copied.tags, copied.acl), (tags(&[("a", "1")]), CannedAcl::Private), "who may read it is not copied");
    let attributes = Attributes { tags: tags(&[("b", "2")]), ..Attributes::default() };
    let with =
        |replaces_tags| CopyObject { attributes: attributes.clone(), replaces_tags, ..copy_object("from", "to") };
    world.written(Op::CopyObject(with(true)));
    assert_eq!(row(&world, "to", None).attributes.tags, tags(&[("b", "2")]));
    assert!(matches!(world.refused(Op::CopyObject(with(false))), Refusal::Invalid(_)), "they would be ignored");
    // Onto itself: other tags are a change.
    let itself = CopyObject { replaces_tags: true, ..copy_object("from", "from") };
    world.written(Op::CopyObject(itself));
    assert_eq!(row(&world, "from", None).attributes.tags, tags(&[]));
}

#[test]
fn an_upload_gives_its_tags_to_the_object() {
    let mut world = World::new();
    let attributes = Attributes { tags: tags(&[("a", "1")]), ..Attributes::default() };
    let create = CreateUpload { bucket: "bucket".to_owned(), key: "key".to_owned(), attributes, ..Default::default() };
    let upload = world.start(Op::CreateUpload(create));
    let part = small_part("key", upload, 1, "tail");
    world.run(Op::UploadPart(part.clone()));
    world.written(Op::CompleteUpload(complete("key", upload, vec![listed(&part)])));
    assert_eq!(row(&world, "key", None).attributes.tags, tags(&[("a", "1")]));
}

#[test]
fn tags_are_bounded() {
    let many = |count: usize| (0..count).map(|n| (format!("{n:02}"), String::new())).collect::<Vec<_>>();
    let is_invalid = |tags: Vec<(String, String)>| {
        let mut world = World::new();
        world.written(put("key", "x"));
        matches!(world.run(change("key", None, ObjectChange::Tags(tags))), Outcome::Refused(Refusal::Invalid(_)))
    };
    assert!(!is_invalid(many(10)));
    assert!(is_invalid(many(11)));
    assert!(is_invalid(tags(&[("b", ""), ("a", "")])));
    assert!(is_invalid(tags(&[("a", ""), ("a", "")])));
    assert!(is_invalid(tags(&[("", "")])));
    assert!(!is_invalid(vec![("é".repeat(128), "é".repeat(256))]));
    assert!(is_invalid(vec![("a".repeat(129), String::new())]));
    assert!(is_invalid(vec![("a".to_owned(), "a".repeat(257))]));
}

#[test]
fn a_write_can_be_bound_to_the_version_that_was_seen() {
    let mut world = World::versioned();
    let if_version = |order| Condition { if_version: Some(order), ..Condition::default() };
    assert_eq!(world.refused(put_if("key", "x", if_version(OrderKey::default()))), Refusal::PreconditionFailed);
    let one = world.written(put("key", "one")).order;
    let retried = put_if("key", "two", if_version(one));
    let first = world.call(retried.clone(), token("call", 1));
    let Outcome::Written(two) = &first else { panic!("{first:?}") };
    // The retry of a lost answer sees the version that it wrote itself.
    assert_eq!(world.call(retried.clone(), token("call", 1)), first);
    assert_eq!(world.refused(retried), Refusal::PreconditionFailed);
    // Tags change the object, not its version.
    world.run(tag("key", None, &[("a", "")]));
    let marker = world.delete("key", None).order;
    assert_eq!(world.refused(put_if("key", "x", if_version(two.order))), Refusal::PreconditionFailed);
    world.written(put_if("key", "three", if_version(marker)));
}
