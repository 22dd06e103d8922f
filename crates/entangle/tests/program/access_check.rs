//! `entangle keys check`

use crate::support::Place;

#[tokio::test]
async fn a_check_explains_its_result_and_sets_the_exit_code() {
    let place = Place::new();
    let serving = place.serve(&[]);
    serving.client().create_bucket("box").await.unwrap();
    let run = |arguments: &[&str]| {
        place.run(&[&["keys"], arguments, &["--endpoint", serving.endpoint(), "--keys", "data-keys"]].concat())
    };
    let policy = r#"{"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": ["s3:*", "ec2:*"], "Resource": "arn:aws:s3:::box/${aws:username}/*"},
        {"Sid": "Keep\u001b[2J", "Effect": "Deny", "Action": "s3:DeleteObject", "Resource": "*"}]}"#;
    std::fs::write(place.path("policy.json"), policy).unwrap();
    assert_eq!(run(&["add", "ada", "--policy", "policy.json"]).code, 0);

    let allowed = run(&["check", "ada", "s3:PutObject", "s3://box/ada/k"]);
    assert_eq!(allowed.code, 0, "{allowed:?}");
    assert!(allowed.out.contains("Statement[0] of the caller's policy allows it."), "{allowed:?}");
    assert!(allowed.out.contains("ec2:* has no effect"), "{allowed:?}");
    let denied = run(&["check", "ada", "DeleteObject", "s3://box/ada/k"]);
    assert_eq!(denied.code, 1, "{denied:?}");
    assert!(denied.out.contains("Statement[1] (Keep") && !denied.out.contains('\u{1b}'), "{denied:?}");
    let elsewhere = run(&["check", "ada", "GetObject", "s3://box/bob/k", "--json"]);
    assert_eq!((elsewhere.code, &elsewhere.json()["decisions"][0]["reason"]), (1, &"not_allowed".into()));
    assert_eq!(run(&["check", "ada", "ListBuckets"]).code, 0);
    assert_eq!(run(&["check", "ada", "GetObject", "http://box/k"]).code, 2);
    assert_eq!(run(&["check", "nobody", "GetObject", "s3://box/k"]).code, 4);
}

#[tokio::test]
async fn new_rights_that_remove_a_policy_say_so() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let run = |line: &str| {
        let ended = place.run(
            &[&line.split(' ').collect::<Vec<_>>()[..], &["--endpoint", serving.endpoint(), "--keys", "data-keys"]]
                .concat(),
        );
        assert_eq!(ended.code, 0, "{ended:?}");
        ended.err
    };
    let policy = r#"{"Statement": {"Sid": "Keep", "Effect": "Deny", "Action": "s3:DeleteObject", "Resource": "*"}}"#;
    std::fs::write(place.path("policy.json"), policy).unwrap();
    for (create, change) in [
        ("keys add ada", "keys update ada"),
        ("keys add ada", "keys add ada"),
        ("roles add ci --trust-key ada", "roles add ci --trust-key ada"),
    ] {
        run(&format!("{create} --policy policy.json"));
        assert!(!run(&format!("{change} --allow read:s3://box --policy policy.json")).contains("removed the policy"));
        let warning = run(&format!("{change} --allow write:s3://box"));
        assert!(warning.contains("Deny statements no longer apply") && warning.contains("Keep"), "{change}: {warning}");
        assert!(!run(&format!("{change} --allow read:s3://box")).contains("removed the policy"));
    }
}
