//! A member that reads between the writes of the others gets a lease at once, and keeps it while that pays.

use crate::cluster::Cluster;

/// London uploads, and Tokyo then reads one object after the other. Returns the rounds of reads that began without a lease.
fn upload_and_read(cluster: &mut Cluster, (writing, reading): (usize, usize)) -> usize {
    cluster.run(writing, |cluster| cluster.write(2, "data/", 100));
    let mut missed = 0;
    for _ in 0..reading {
        missed += usize::from(!cluster.is_local(3, "data/key"));
        cluster.run(1, |cluster| cluster.read(3, "data/", 6));
    }
    missed
}

#[test]
fn a_reader_does_not_wait_until_its_reads_outweigh_a_past_upload() {
    let mut cluster = Cluster::three();
    assert_eq!([(10, 8), (4, 3), (17, 5)].map(|rounds| upload_and_read(&mut cluster, rounds)), [1, 0, 0]);
    assert_eq!(cluster.ledger.len(), 1);
    cluster.run(5, |cluster| cluster.write(2, "data/", 100));
    assert_eq!(cluster.pilot.explain("data/").unwrap().burst_readers, [3]);
}

#[test]
fn a_reader_that_cannot_pause_its_lease_still_waits() {
    let mut cluster = Cluster::three();
    cluster.has_pauses = false;
    assert!(upload_and_read(&mut cluster, (10, 8)) > 5);
}

#[test]
fn the_lease_ends_if_the_reads_continue_during_the_writes_and_the_next_one_needs_more_reads() {
    let mut cluster = Cluster::three();
    upload_and_read(&mut cluster, (10, 3));
    cluster.run(4, |cluster| {
        cluster.read(3, "data/", 6);
        cluster.write(2, "data/", 20);
    });
    assert!(!cluster.is_local(3, "data/key"));
    assert_eq!(upload_and_read(&mut cluster, (7, 4)), 2);
}

#[test]
fn a_past_upload_does_not_take_the_new_lease_from_its_directory() {
    let mut cluster = Cluster::three();
    cluster.run(2, |cluster| cluster.write(2, "table/data/", 100));
    for round in 0..20 {
        cluster.read(3, "table/log/", 3);
        cluster.run(1, |cluster| cluster.read(3, "table/data/", 1));
        assert!(cluster.is_local(3, "table/data/key"), "round {round}: {:?}", cluster.plan());
    }
}
