//! The vectors of `docs/internals/formats/groups.md`.

use types::state::{StateRead, Table};

use super::*;
use crate::documented;

#[test]
fn the_groups_document_and_the_code_agree() {
    let mut cluster = Cluster::with_bucket("both");
    cluster.done(ROOT, ops::put_key("AKIA"));
    cluster.done(ROOT, ops::delete_key("AKIA"));
    let (report, deliver) = (cluster.report(EU), cluster.fetch(EU).unwrap());
    let europe = Location { strict: true, ..location("europe", &[EU, US], 2) };
    let row = |group, key: &[u8]| cluster.state(group).get(Table::Catalog, key).unwrap().unwrap().to_vec();
    let computed = [
        ("add", minicbor::to_vec(add("eu", 3)).unwrap()),
        ("avoiding", minicbor::to_vec(routes::avoiding("both", &[EU])).unwrap()),
        ("source-read", minicbor::to_vec(types::command::SourceRead::NoSuchKey).unwrap()),
        ("location", minicbor::to_vec(Op::from(change_location(europe, true, false))).unwrap()),
        ("report", minicbor::to_vec(report).unwrap()),
        ("deliver", minicbor::to_vec(deliver).unwrap()),
        ("bucket-row", row(EU, b"bbucket")),
        ("standing-row", row(EU, b"Xs")),
        ("group-row", row(ROOT, b"Xg\0\0\0\x02")),
    ];
    let hex = |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let computed = computed.into_iter().map(|(name, bytes)| (name.to_owned(), hex(bytes))).collect();
    assert_eq!(documented::vectors(include_str!("../../../../../docs/internals/formats/groups.md")), computed);
}
