//! `entangle cluster`, and nodes that join

use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use mesh::links::Clock;
use mesh::links::identity::{Authority, Grant};
use serde_json::Value;
use testkit::disk::files;
use testkit::ports::free_address;
use testkit::wait::{blocking, eventually};

use crate::support::{Ended, Place, Serving};

/// A founded cluster in `data` whose first node runs, with its mesh on a free port.
pub(crate) fn founded(place: &Place) -> Serving {
    let made = place.run(&["--json", "cluster", "init", "--data", "data", "--name", "first", "--region", "us-east4"]);
    assert_eq!(made.code, 0, "{made:?}");
    assert_eq!((&made.json()["replica"], &made.json()["name"]), (&Value::from(1), &Value::from("first")));
    place.serve(&["--mesh", "127.0.0.1:0"])
}

fn token(place: &Place) -> String {
    token_of(place, "data")
}

/// A token that the node with this folder gives out, whether it runs or not.
pub(crate) fn token_of(place: &Place, data: &str) -> String {
    let made = place.run(&["cluster", "token", "--data", data]);
    assert_eq!(made.code, 0, "{made:?}");
    assert_eq!(made.out.lines().count(), 1, "a file or a variable takes the token as it is: {made:?}");
    made.out.trim_end().to_owned()
}

/// Starts a node on a folder of its own that is not to come up.
pub(crate) fn refused(place: &Place, folder: &str, token: &str) -> Ended {
    let mut command =
        place.command(&["serve", "--data", folder, "--s3", "127.0.0.1:0", "--admin", "off", "--log", "off"]);
    command.args(["--mesh", "127.0.0.1:0"]).env("ENTANGLE_JOIN", token);
    Ended::of(command)
}

/// What a running node shows of its links, as soon as one is up.
async fn linked(node: &Serving) -> Value {
    let client = node.client();
    eventually(async || {
        let peer = client.status().await.unwrap()["mesh"]["peers"][0].clone();
        if peer["up"] == true && peer["round_trip_us"]["p50"].is_u64() { Ok(peer) } else { Err(peer) }
    })
    .await
}

fn keys_are_private(keys: &Path) {
    assert_eq!(std::fs::metadata(keys).unwrap().permissions().mode() & 0o777, 0o700);
    // The policy is public. The node may be replacing a file, through a temporary one with another extension.
    for path in files(keys).iter().filter(|path| path.file_stem().unwrap() != "policy") {
        let Ok(metadata) = std::fs::metadata(path) else { continue };
        assert_eq!(metadata.permissions().mode() & 0o777, 0o600, "{}", path.display());
    }
}

#[tokio::test]
async fn a_node_joins_once_and_comes_back_without_a_token() {
    let place = Place::new();
    let first = founded(&place);
    first.client().create_bucket("photos").await.unwrap();
    let token = token(&place);
    std::fs::write(place.path("token"), format!("{token}\n")).unwrap();
    let second = ["--data", "second", "--mesh", "127.0.0.1:0"];
    let join = [&second[..], &["--join", "@token", "--region", "europe-west2", "--name", "second"]].concat();
    let joined = place.serve(&join);
    assert_eq!((&joined.document["replica"], &joined.document["member"]), (&Value::from(2), &Value::from(false)));
    let peer = linked(&first).await;
    assert_eq!((&peer["name"], &peer["region"]), (&Value::from("second"), &Value::from("europe-west2")));
    assert_eq!(peer["key_exchange"], "X25519MLKEM768");
    assert!(peer["certificate_days_left"].as_i64().unwrap() >= 89, "{peer}");
    let shown = place.run(&["status", "--verbose", "--endpoint", first.endpoint(), "--keys", "data-keys"]);
    assert_eq!(shown.code, 0, "{shown:?}");
    for part in ["second (r2)", "retransmitted", "key exchange X25519MLKEM768"] {
        assert!(shown.out.contains(part), "no {part:?} in {shown:?}");
    }
    keys_are_private(&place.path("data-keys"));
    keys_are_private(&place.path("second-keys"));
    let cluster_key = |keys: &str| std::fs::read_to_string(place.path(keys).join("cluster.key")).unwrap();
    assert_eq!(cluster_key("data-keys"), cluster_key("second-keys"));
    let secret = cluster_key("data-keys").lines().nth(1).unwrap().to_owned();
    for log in [first.log(), joined.log()] {
        assert!(!log.contains(&secret) && !log.contains(&token), "{log}");
    }
    // Neither needs its token again, and one that is still given does not matter.
    joined.stop();
    let again = place.serve(&second);
    linked(&first).await;
    first.stop();
    again.stop();
    let joined = place.serve(&join);
    let first = place.serve(&["--mesh", "127.0.0.1:0"]);
    assert!(
        first.client().create_bucket("more").await.is_ok(),
        "the first node serves what it has, alone in its group"
    );
    drop((first, joined));
}

/// What one of these nodes answers, as soon as it does.
pub(crate) async fn read_at(place: &Place, node: &Serving, key: &str) -> Vec<u8> {
    let client = node.client_with(place, "data-keys");
    eventually(async || client.read_object("photos", key, 1 << 20).await).await.to_vec()
}

/// Starts a node that joins with a token of another one, in a folder that is called like itself.
pub(crate) fn join(place: &Place, name: &str, token_of: &str) -> Serving {
    let token = self::token_of(place, token_of);
    let mesh = free_address();
    let arguments = ["--data", name, "--name", name, "--mesh", &mesh];
    Serving::start(place, &arguments, &[("ENTANGLE_JOIN", &token)])
}

/// Changes the members, at a node of the cluster; says what they are then.
pub(crate) fn change(place: &Place, at: &Serving, change: &[&str]) -> String {
    let arguments = [&["cluster"], change, &["--endpoint", at.endpoint(), "--keys", "data-keys"]].concat();
    // A new node is linked a moment after it has joined.
    blocking(|| place.run(&arguments).succeeded()).out
}

#[tokio::test]
async fn nodes_become_members_and_one_is_replaced() {
    let place = Place::new();
    let first = founded(&place);
    first.client().create_bucket("photos").await.unwrap();
    first.client().put_object("photos", "cat", "a cat").await.unwrap();
    let large = vec![7; 300_000];
    first.client().put_object("photos", "large", large.clone()).await.unwrap();
    let join = |name: &str| join(&place, name, "data");
    let (second, third) = (join("second"), join("third"));
    let change = |at: &Serving, wanted: &[&str]| change(&place, at, wanted);
    change(&first, &["add", "second"]);
    let three = change(&first, &["add", "third"]);
    assert!(three.contains("3 members, 1 of them may fail"), "{three}");
    for node in [&second, &third] {
        assert_eq!(read_at(&place, node, "cat").await, b"a cat");
        assert_eq!(read_at(&place, node, "large").await, large);
    }
    // Twice makes no sense, and a stranger is none.
    let twice = place.run(&["cluster", "add", "third", "--endpoint", first.endpoint(), "--keys", "data-keys"]);
    assert!(twice.code == 1 && twice.sentence().contains("is a member already"), "{twice:?}");
    let nobody = place.run(&["cluster", "add", "nobody", "--endpoint", first.endpoint(), "--keys", "data-keys"]);
    assert!(nobody.sentence().contains("has no such node: nobody"), "{nobody:?}");
    let arguments = ["--data", "fourth", "--name", "fourth", "--region", "us-east4", "--mesh", &free_address()];
    let fourth = Serving::start(&place, &arguments, &[("ENTANGLE_JOIN", &token(&place))]);
    let replaced = change(&second, &["replace", "first", "fourth"]);
    assert!(replaced.contains("3 members, 1 of them may fail"), "{replaced}");
    assert_eq!(first.ended(), 0, "whoever is removed ends by itself");
    assert_eq!(read_at(&place, &fourth, "large").await, large);
    third.stop();
    second.client_with(&place, "data-keys").put_object("photos", "dog", "a dog").await.unwrap();
    assert_eq!(read_at(&place, &fourth, "dog").await, b"a dog");
}

#[tokio::test]
async fn a_node_joins_as_an_arbiter_and_roles_change_online() {
    let place = Place::new();
    let first = founded(&place);
    let _second = join_as_member(&place, "second", &["--keys", "data-keys"]);
    let token = place.run(&["cluster", "token", "--member", "--data", "data"]);
    let mesh = free_address();
    let arguments = ["--data", "third", "--name", "third", "--mesh", &mesh, "--role", "arbiter"];
    let third = Serving::start(&place, &arguments, &[("ENTANGLE_JOIN", token.out.trim_end())]);
    let run =
        |command: &[&str]| place.run(&[command, &["--endpoint", third.endpoint(), "--keys", "data-keys"]].concat());
    let status = blocking(|| run(&["status", "--json"]).succeeded()).json();
    assert_eq!(status["status"]["arbiters"], Value::from(vec![3]));
    assert_eq!(status["status"]["epoch"], 3, "it was never a full member");
    let shown = run(&["status"]);
    assert!(shown.out.contains("third (r3, arbiter)"), "{shown:?}");

    let (client, large) = (third.client_with(&place, "data-keys"), vec![7; 300_000]);
    client.create_bucket("photos").await.unwrap();
    eventually(async || client.put_object("photos", "large", large.clone()).await).await;
    let refused = run(&["cluster", "role", "second", "arbiter", "--force"]);
    assert!(refused.sentence().contains("only one full member"), "{refused:?}");

    let arbiters = |wanted: &[&str]| change(&place, &first, wanted).matches("  arbiter, ").count();
    assert_eq!(arbiters(&["role", "third", "full"]), 0);
    blocking(|| run(&["cluster", "role", "first", "arbiter"]).provided(|ended| ended.err.contains("in one region")));
    assert_eq!(arbiters(&["role", "second", "arbiter"]), 1);
    let fourth = join(&place, "fourth", "data");
    assert_eq!(arbiters(&["add", "fourth", "--role", "arbiter"]), 2);
    assert_eq!(read_at(&place, &fourth, "large").await, large);
}

/// Starts a node that becomes a member by itself, and waits until `entangle status` with `flags` succeeds there.
fn join_as_member(place: &Place, data: &str, flags: &[&str]) -> Serving {
    let token = place.run(&["cluster", "token", "--member", "--data", "data"]);
    assert_eq!(token.code, 0, "{token:?}");
    let mesh = free_address();
    let arguments = ["--data", data, "--name", data, "--mesh", &mesh];
    let node = Serving::start(place, &arguments, &[("ENTANGLE_JOIN", token.out.trim_end())]);
    blocking(|| place.run(&[&["status", "--endpoint", node.endpoint()][..], flags].concat()).succeeded());
    node
}

#[test]
fn commands_find_their_credentials_at_a_joined_node() {
    let place = Place::new();
    let first = founded(&place);
    let _second = join_as_member(&place, "second", &["--keys", "second-keys"]);
    // With the default directories, commands need no flag.
    let third = join_as_member(&place, "entangle-data", &[]);
    let listed = place.run(&["keys", "list", "--endpoint", third.endpoint()]);
    assert_eq!(listed.code, 0, "{listed:?}");
    let root = first.credentials();
    for keys in ["second-keys", "entangle-data-keys"].map(|name| place.path(name)) {
        assert!(std::fs::read_to_string(keys.join("credentials")).unwrap().contains(root.secret_key()));
        keys_are_private(&keys);
    }
    assert!(!third.log().contains(root.secret_key()));

    let mesh = third.text("mesh").to_owned();
    third.stop();
    let again = place.serve(&["--data", "entangle-data", "--mesh", &mesh]);
    assert_eq!(again.credentials(), root);
}

#[test]
fn a_joined_node_does_not_save_a_key_from_the_environment() {
    let place = Place::new();
    let mesh = free_address();
    let given = [("ENTANGLE_ACCESS_KEY", "operator"), ("ENTANGLE_SECRET_KEY", "long-enough")];
    let _first = Serving::start(&place, &["--bootstrap", "--name", "first", "--mesh", &mesh], &given);
    let flags = ["--access-key", "operator", "--secret-key", "long-enough"];
    let _second = join_as_member(&place, "second", &flags);
    // The third node can join only when the second is a working member.
    let _third = join_as_member(&place, "third", &flags);
    assert!(!place.path("second-keys/credentials").exists());
}

#[test]
fn a_token_is_for_one_node_one_cluster_and_its_time() {
    let (place, other) = (Place::new(), Place::new());
    let (_first, elsewhere) = (founded(&place), founded(&other));
    let used = token(&place);
    Serving::start(&place, &["--data", "second", "--mesh", "127.0.0.1:0"], &[("ENTANGLE_JOIN", &used)]).stop();
    let ended = refused(&place, "third", &used);
    assert_eq!(ended.code, 1, "{ended:?}");
    assert!(ended.sentence().contains("ENTANGLE_JOIN was used before"), "{ended:?}");
    assert!(ended.sentence().contains("entangle cluster token"), "{ended:?}");
    let mut namesake =
        place.command(&["serve", "--data", "third", "--name", "first", "--mesh", "127.0.0.1:0", "--log", "off"]);
    namesake.env("ENTANGLE_JOIN", token(&place));
    let ended = Ended::of(namesake);
    assert!(ended.sentence().contains("replica 1 is called first: choose another name with --name"), "{ended:?}");
    // A node that has joined does not go over to another cluster.
    let ended = refused(&place, "second", &token(&other));
    assert!(ended.sentence().contains("start it without ENTANGLE_JOIN"), "{ended:?}");
    // The address of one cluster in a token of another.
    let authority = Authority::open(&place.path("data-keys")).unwrap();
    let at = elsewhere.text("mesh").to_owned();
    let grant = |addresses, valid_s| Grant { addresses, valid_s };
    let foreign = authority.issue_token(&grant(vec![at], 60), &Clock::system()).unwrap().to_string();
    let ended = refused(&place, "fourth", &foreign);
    assert!(ended.sentence().contains("belongs to another cluster than the join token"), "{ended:?}");
    // Too late, and nobody there.
    let dead = || vec!["127.0.0.1:1".to_owned()];
    let late = authority.issue_token(&grant(dead(), 0), &Clock::from_fn(|| 1_700_000_000)).unwrap().to_string();
    let ended = refused(&place, "fourth", &late);
    assert!(ended.sentence().contains("years ago by the clock of this machine"), "{ended:?}");
    let ended = refused(&place, "fourth", &(token(&place) + "0"));
    assert_eq!(ended.code, 2, "{ended:?}");
    assert!(ended.sentence().contains("the join token is damaged"), "{ended:?}");
}

#[tokio::test]
async fn a_node_starts_with_another_region_and_health_reports_it() {
    let place = Place::new();
    founded(&place).stop();
    for (region, has_conflict) in [("madrid", true), ("us-east4", false)] {
        let node = place.serve(&["--mesh", "127.0.0.1:0", "--region", region]);
        let client = node.client();
        eventually(async || {
            let status = client.status().await.unwrap();
            let health = status["health"]["cluster"].to_string();
            let is_reported = health.contains("first runs with the region madrid, but is recorded in us-east4");
            if status["region"] == region && is_reported == has_conflict { Ok(()) } else { Err(health) }
        })
        .await;
        node.stop();
    }
}

#[test]
fn a_new_node_gets_the_region_of_the_flag_or_else_of_the_settings() {
    let place = Place::new();
    std::fs::write(place.path("settings.toml"), "region = \"madrid\"\n").unwrap();
    for (region, flags, variable) in [
        ("paris", &["--region", "paris"][..], ("ENTANGLE_REGION", "frankfurt")),
        ("frankfurt", &[], ("ENTANGLE_REGION", "frankfurt")),
        ("madrid", &[], ("ENTANGLE_CONFIG", "settings.toml")),
    ] {
        let mut command = place.command(&["--json", "cluster", "init", "--data", region]);
        command.args(flags).envs([variable]);
        let made = Ended::of(command);
        assert_eq!(made.json()["region"], region, "{made:?}");
    }
}

#[test]
fn folders_and_ports_that_do_not_fit_are_refused_with_advice() {
    let place = Place::new();
    let none = place.run(&["cluster", "token", "--data", "nowhere"]);
    assert_eq!(none.code, 1, "{none:?}");
    assert!(none.sentence().contains("entangle cluster init"), "{none:?}");
    let odd = place.run(&["cluster", "init", "--data", "odd", "--name", "Not A Label"]);
    assert_eq!(odd.code, 2, "{odd:?}");
    assert!(odd.sentence().starts_with("--name: "), "{odd:?}");
    let odd = place.run(&["cluster", "init", "--data", "odd", "--mesh", "somewhere"]);
    assert!(odd.sentence().contains("HOST:PORT"), "{odd:?}");
    let first = founded(&place);
    let twice = place.run(&["cluster", "init", "--data", "data"]);
    assert!(twice.sentence().contains("already; serve it with `entangle serve"), "{twice:?}");
    let token = token(&place);
    first.stop();
    // A folder with data of its own does not join.
    place.serve(&["--data", "lone"]).stop();
    let ended = refused(&place, "lone", &token);
    assert!(ended.sentence().contains("holds data already"), "{ended:?}");
    let ended = refused(&place, "second", &token);
    assert_eq!(ended.code, 5, "{ended:?}");
    assert!(ended.sentence().contains("no node of the cluster responds"), "{ended:?}");
    let taken = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let mut command =
        place.command(&["serve", "--data", "data", "--s3", "127.0.0.1:0", "--admin", "off", "--log", "off"]);
    command.args(["--mesh", &address]);
    let ended = Ended::of(command);
    assert!(ended.sentence().contains("in use") && ended.sentence().contains("--mesh"), "{ended:?}");
}

#[test]
fn a_node_whose_folder_is_gone_does_not_begin_anew() {
    let place = Place::new();
    let serve = || {
        let arguments = ["--s3", "127.0.0.1:0", "--admin", "off", "--log", "off", "--mesh", "127.0.0.1:0"];
        Ended::of(place.command(&[&["serve", "--data", "data"][..], &arguments].concat()))
    };
    founded(&place).stop();
    // A disk that is not mounted.
    std::fs::rename(place.path("data"), place.path("away")).unwrap();
    std::fs::create_dir(place.path("data")).unwrap();
    let ended = serve();
    assert!(ended.sentence().contains("data is empty") && ended.sentence().contains("cluster replace"), "{ended:?}");
    std::fs::remove_dir(place.path("data")).unwrap();
    std::fs::rename(place.path("away"), place.path("data")).unwrap();
    for (file, advice) in [("mesh.key", "from a copy"), ("authority.crt", "of another node")] {
        let (path, aside) = (place.path("data-keys").join(file), place.path("aside"));
        std::fs::rename(&path, &aside).unwrap();
        let ended = serve();
        assert!(ended.sentence().contains(file) && ended.sentence().contains(advice), "{ended:?}");
        std::fs::rename(&aside, &path).unwrap();
    }
    place.serve(&["--mesh", "127.0.0.1:0"]).stop();
}

#[tokio::test]
async fn a_lone_node_becomes_the_first_of_a_cluster_and_keeps_its_data() {
    let place = Place::new();
    let lone = place.serve(&[]);
    lone.client().create_bucket("photos").await.unwrap();
    lone.client().put_object("photos", "cat", "a cat").await.unwrap();
    let cluster = lone.client().status().await.unwrap()["cluster"].clone();
    lone.stop();
    let first = founded(&place);
    assert_eq!(first.client().status().await.unwrap()["cluster"], cluster);
    assert_eq!(first.client().read_object("photos", "cat", 100).await.unwrap(), "a cat");
    first.stop();
}

/// A node that waits knows nobody who joined after it, but for what others tell it.
#[tokio::test]
async fn who_joined_first_is_made_a_member_by_who_joined_last() {
    let place = Place::new();
    let first = founded(&place);
    first.client().create_bucket("photos").await.unwrap();
    first.client().put_object("photos", "cat", "a cat").await.unwrap();
    let second = join(&place, "second", "data");
    let third = join(&place, "third", "data");
    change(&place, &first, &["add", "third"]);
    let three = change(&place, &third, &["add", "second"]);
    assert!(three.contains("3 members, 1 of them may fail"), "{three}");
    assert_eq!(read_at(&place, &second, "cat").await, b"a cat");
}
