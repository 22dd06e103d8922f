//! Races against a store that does as S3 does, and against ones that err: each error has to be noticed.

mod store;

use bench::race::{Op, Options, Report, run};
use client::Client;
use tokio::task::JoinSet;

use store::{Fault, Store};

async fn race(fault: Option<Fault>, versioned: bool, lose: u8) -> Report {
    let endpoint = Store::serve(fault).await;
    let client = || Client::new(client::Options::new(endpoint.parse().expect("an endpoint"))).expect("no certificates");
    let options = Options {
        bucket: "races".to_owned(),
        versioned,
        ops: vec![Op::Put, Op::Multipart, Op::Copy, Op::Delete],
        contenders: 4,
        lanes: 4,
        rounds: 400,
        lose,
        seed: 1,
    };
    run(options, vec![client(), client()]).await.expect("the store answers as S3 does")
}

#[tokio::test]
async fn a_store_that_decides_in_one_order_is_found_right() {
    for (versioned, lose) in [(false, 0), (true, 0), (true, 20)] {
        let report = race(None, versioned, lose).await;
        assert_eq!(report.violations, Vec::<String>::new());
        assert_eq!((report.rounds, report.told.len()), (400, 4));
        assert!(report.together > 0, "{report:?}");
        assert!(report.told.values().all(|told| told.won > 0 && told.lost > 0), "{report:?}");
        assert_eq!(report.told.values().any(|told| told.untold > 0), lose > 0, "{report:?}");
    }
}

#[tokio::test]
async fn a_store_that_errs_is_found_out() {
    let mut running = JoinSet::new();
    for (fault, versioned, said) in [
        (Fault::LooksThenWrites, false, "were told that they won"),
        (Fault::RefusesWhatItDid, false, "and nobody won"),
        (Fault::DoesWhatItRefused, false, "a read after the race returned"),
        (Fault::WritesTwice, true, "versions and delete markers of"),
        (Fault::ReadsTheLastButOne, false, "a read after the race returned"),
        (Fault::MissesWhatIsThere, false, "although it always existed"),
        (Fault::NamesAnother, false, "which is not the result of its write"),
    ] {
        for lose in [0, 20] {
            running.spawn(async move {
                let report = race(Some(fault), versioned, lose).await;
                assert!(report.violations.iter().any(|found| found.contains(said)), "{fault:?}: {report:?}");
            });
        }
    }
    while let Some(ended) = running.join_next().await {
        ended.expect("the error was noticed");
    }
}
