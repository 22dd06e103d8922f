//! `entangle watch`

use std::io::{BufRead as _, BufReader, Lines};
use std::process::{Child, ChildStdout, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::{Place, Serving, ended_in_time};

/// A watch, and the lines that it prints.
fn watch(place: &Place, arguments: &[&str]) -> (Child, Lines<BufReader<ChildStdout>>) {
    let mut command = place.command(&["watch", "s3://box/a", "--keys", "data-keys"]);
    let mut child = command.args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    (child, lines)
}

fn interrupt(child: &Child) {
    kill_process(Pid::from_raw(i32::try_from(child.id()).unwrap()).unwrap(), Signal::INT).unwrap();
}

#[tokio::test]
async fn changes_are_printed_across_a_restart_and_it_says_where_to_go_on() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let (address, endpoint) = (serving.text("s3").to_owned(), serving.endpoint().to_owned());
    let client = serving.client();
    client.create_bucket("box").await.unwrap();
    client.put_object("box", "a/1", "one").await.unwrap();
    client.put_object("box", "b", "of no interest").await.unwrap();
    let (mut child, mut lines) = watch(&place, &["--endpoint", &endpoint, "--after", "beginning", "--json"]);
    let mut next = || serde_json::from_str::<Value>(&lines.next().expect("it goes on").unwrap()).unwrap();
    let first = next();
    assert_eq!((first["kind"].as_str(), first["key"].as_str()), (Some("create"), Some("a/1")), "{first}");

    // The node drains although somebody watches, and the watch goes on when it is back.
    serving.stop();
    let serving = Serving::start(&place, &["--s3", &address], &[]);
    serving.client().delete_object("box", "a/1").await.unwrap();
    let second = next();
    assert_eq!((second["kind"].as_str(), &second["predecessor"]), (Some("delete"), &first["order"]), "{second}");
    interrupt(&child);
    let last = next();
    assert_eq!((last["ok"].as_bool(), &last["position"]), (Some(true), &second["position"]), "{last}");
    assert_eq!(ended_in_time(&mut child).code(), Some(0));

    // For people, from the first one on; whoever closes the pipe ends it, though nothing happens any more.
    let position = first["position"].as_str().unwrap();
    let (mut child, mut lines) = watch(&place, &["--endpoint", &endpoint, "--after", position]);
    let line = lines.next().unwrap().unwrap();
    assert!(line.ends_with("Z  delete         s3://box/a/1"), "{line}");
    drop(lines);
    assert_eq!(ended_in_time(&mut child).code(), Some(0));
    serving.stop();
}

#[tokio::test]
async fn what_cannot_be_watched_is_said_at_once() {
    let place = Place::new();
    let nowhere = place.run(&["watch", "s3://box", "--endpoint", "http://127.0.0.1:1", "--also", "http://127.0.0.1:2"]);
    assert!(nowhere.code == 5 && nowhere.sentence().contains("nothing responds"), "{nowhere:?}");
    let serving = place.serve(&[]);
    let run = |arguments: &[&str]| {
        let asked = [arguments, &["--endpoint", serving.endpoint(), "--keys", "data-keys"]].concat();
        place.run(&asked)
    };
    let unknown = run(&["watch", "s3://none"]);
    assert!(unknown.code == 4 && unknown.sentence().contains("NoSuchBucket"), "{unknown:?}");
    serving.client().create_bucket("box").await.unwrap();
    let position = run(&["watch", "s3://box", "--after", "yesterday"]);
    assert!(position.code == 1 && position.sentence().contains("it is not a position"), "{position:?}");
    assert_eq!(run(&["watch", "http://box"]).code, 2);
    serving.stop();
}

#[tokio::test]
async fn the_command_to_resume_is_quoted_for_a_shell() {
    let place = Place::new();
    let serving = place.serve(&[]);
    serving.client().create_bucket("box").await.unwrap();
    serving.client().put_object("box", "a b;$c", "").await.unwrap();
    let mut command = place.command(&["watch", "s3://box/a b;$", "--keys", "data-keys", "--after", "beginning"]);
    command.args(["--endpoint", serving.endpoint()]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    lines.next().unwrap().unwrap();
    interrupt(&child);
    let remarks = std::io::read_to_string(child.stderr.take().unwrap()).unwrap();
    assert!(remarks.contains("entangle watch 's3://box/a b;$' --after "), "{remarks}");
    assert_eq!(ended_in_time(&mut child).code(), Some(0));
    serving.stop();
}
