//! Commands through a load balancer that gives every request to the next member.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};

use testkit::wait::{blocking, eventually};

use crate::cluster::{change, founded, join};
use crate::support::{Ended, Place, Serving};

/// Returns the balancer's endpoint. Its threads end with the test program.
fn round_robin(nodes: &[&Serving]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let addresses: Vec<String> = nodes.iter().map(|node| node.endpoint().replace("http://", "")).collect();
    std::thread::spawn(move || {
        for (client, address) in listener.incoming().flatten().zip(addresses.into_iter().cycle()) {
            std::thread::spawn(move || pass_one_request(client, &address));
        }
    });
    endpoint
}

fn pass_one_request(mut client: TcpStream, address: &str) -> io::Result<()> {
    let (mut request, mut line) = (BufReader::new(client.try_clone()?), String::new());
    request.read_line(&mut line)?;
    let mut node = TcpStream::connect(address)?;
    node.write_all(format!("{line}connection: close\r\n").as_bytes())?;
    let mut to_node = node.try_clone()?;
    std::thread::spawn(move || io::copy(&mut request, &mut to_node));
    io::copy(&mut node, &mut client)?;
    client.shutdown(Shutdown::Both)
}

fn run_at(place: &Place, endpoint: &str, command: &str) -> Ended {
    let words: Vec<&str> = command.split(' ').chain(["--endpoint", endpoint, "--keys", "data-keys"]).collect();
    place.run(&words)
}

#[tokio::test]
async fn commands_stay_with_their_node() {
    let place = Place::new();
    let first = founded(&place);
    let [second, third] = ["second", "third"].map(|name| {
        let node = join(&place, name, "data");
        change(&place, &first, &["add", name]);
        node
    });
    let balancer = round_robin(&[&first, &second, &third]);
    // On a loaded machine, a member can be unready for a moment.
    let run = |command: &str| blocking(|| run_at(&place, &balancer, command).provided(|ended| ended.code != 5));
    let succeed = |command: &str| run(command).succeeded().unwrap();

    for command in ["status", "disk list", "mesh status", "autopilot status"] {
        for name in ["second", "2", "r2"] {
            let shown = succeed(&format!("{command} --node {name}"));
            let words = shown.out.to_lowercase().split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(words.contains("node second (r2)"), "{shown:?}");
        }
    }
    let forwarded = blocking(|| run_at(&place, first.endpoint(), "--json status --node third").succeeded());
    assert_eq!(forwarded.json()["status"]["replica"], 3);
    assert_eq!(run("status --node fourth").code, 4);

    std::fs::create_dir(place.path("disk")).unwrap();
    let unnamed = run("disk add disk");
    assert!(unnamed.code == 2 && unnamed.sentence().contains("--node"), "{unnamed:?}");
    succeed("disk add disk --node second");
    succeed("bucket create box");
    let client = second.client_with(&place, "data-keys");
    for key in 0..6 {
        eventually(async || client.put_object("box", &key.to_string(), vec![key; 200_000]).await).await;
    }
    let drained = succeed("--json disk drain disk --wait --node second").json();
    assert!(drained["replica"] == 2 && drained["disks"][0]["drained"] == true, "{drained}");
    blocking(|| run_at(&place, second.endpoint(), "disk remove disk").succeeded());

    for command in ["scrub", "ledger verify", "ledger checkpoint --node third"] {
        succeed(command);
    }
    assert!(succeed("ledger verify --node third").out.contains("node third (r3)"));

    blocking(|| run("status --check").succeeded());
    third.kill();
    let at_first = |command: &str| run_at(&place, first.endpoint(), command);
    let degraded = blocking(|| at_first("status --check").provided(|ended| ended.code == 1));
    assert!(degraded.out.starts_with("Cluster degraded"), "{degraded:?}");
    blocking(|| at_first("status").succeeded());
    assert_eq!(at_first("status --node third").code, 5);
}

#[tokio::test]
async fn a_node_that_members_cannot_forward_to_is_not_answered_for() {
    let place = Place::new();
    let first = founded(&place);
    let status = run_at(&place, first.endpoint(), "--json status").json();
    for name in [status["status"]["mesh"]["name"].as_str().unwrap(), "r1"] {
        run_at(&place, first.endpoint(), &format!("disk list --node {name}")).succeeded().unwrap();
    }
    let joined = join(&place, "second", "data");
    let ended = run_at(&place, first.endpoint(), "disk list --node second");
    assert!(ended.code == 5 && ended.sentence().contains("is not a member"), "{ended:?}");

    // Only the named node gets as far as checking the signature.
    let anonymous = crate::support::client(&round_robin(&[&first, &first, &joined]), None).for_member(1, 2);
    let response = anonymous.send(client::Request::new(http::Method::GET, "/_entangle/v1/status")).await.unwrap();
    assert_eq!(response.status, 403);
}
