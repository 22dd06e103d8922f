//! The recovery kit, and the restore of a lost cluster from it.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use serde_json::{Value, json};
use testkit::ports::free_address;
use testkit::wait::{blocking, ensure};

use crate::support::{Ended, Place, Serving};

const NAMES: [&str; 3] = ["node-1", "node-2", "node-3"];
const KIT: &str = "entangle-kit.txt";

/// Hosts on one machine, which share `cluster.toml`.
struct Hosts {
    place: Place,
    mesh: Vec<String>,
}

impl Hosts {
    fn new(place: Place, count: usize, tls: &str, backup: &str) -> Self {
        let mesh: Vec<_> = (0..count).map(|_| free_address()).collect();
        let mut file =
            format!("tls = \"{tls}\"\nadmin.listen = \"off\"\n[backup]\nevery = \"1d\"\n{backup}\n[members]\n");
        for ((name, region), mesh) in NAMES.iter().zip(["london", "paris", "frankfurt"]).zip(&mesh) {
            let s3 = free_address();
            file += &format!(
                "{name} = {{ region = \"{region}\", address = \"{mesh}\", data = \"{name}\", s3.listen = \"{s3}\" }}\n"
            );
        }
        fs::write(place.path("cluster.toml"), file).unwrap();
        Self { place, mesh }
    }

    /// One host, which backs up into a directory.
    fn single() -> Self {
        let place = Place::new();
        fs::create_dir(place.path("repository")).unwrap();
        let backup = format!("to = {:?}", place.path("repository"));
        Self::new(place, 1, "off", &backup)
    }

    /// Without `PATH`, no test can reach the machine's `systemctl`.
    fn command(&self, host: usize, line: &str) -> Command {
        let mut command = self.place.command(&line.split(' ').collect::<Vec<_>>());
        command.env("ENTANGLE_CONFIG", self.place.path("cluster.toml")).env("PATH", self.place.path("bin"));
        command.env("ENTANGLE_NAME", NAMES[host]);
        command
    }

    fn run(&self, host: usize, line: &str) -> Ended {
        Ended::of(self.command(host, line))
    }

    #[track_caller]
    fn json(&self, host: usize, line: &str) -> Value {
        self.run(host, &format!("--json {line}")).succeeded().unwrap().json()
    }

    #[track_caller]
    fn assert_ends(&self, host: usize, line: &str, code: i32, said: &str) {
        let ended = self.run(host, line);
        assert!(ended.code == code && format!("{}{}", ended.out, ended.err).contains(said), "{line}: {ended:?}");
    }

    fn up(&self, host: usize, flags: &str) -> Serving {
        Serving::spawn(self.command(host, format!("--json up --foreground {flags}").trim_end()), self.place.path("log"))
    }

    /// Runs on `host` the line that `member` prints for it.
    fn join(&self, host: usize, member: usize) -> Serving {
        let token = blocking(|| {
            let report = self.run(member, "--json up --foreground").json();
            report["members"][host]["token"].as_str().map(str::to_owned).ok_or(report)
        });
        self.up(host, &token)
    }

    /// The ID of a scheduled backup that has all earlier writes.
    fn back_up(&self, host: usize) -> String {
        let idle = || {
            blocking(|| {
                let backup = self.run(host, "--json backup schedule show").json()["backup"].clone();
                ensure(backup["running"].is_null() && !backup["last_success"].is_null(), &backup)
                    .map(|()| backup["last_success"]["backup"].as_str().unwrap().to_owned())
                    .map_err(Value::to_string)
            })
        };
        idle();
        self.json(host, "backup schedule run --wait");
        idle()
    }

    fn lose(&self, host: usize, node: Serving) {
        node.kill();
        for directory in [NAMES[host].to_owned(), format!("{}-keys", NAMES[host])] {
            // The node's worker may still be writing.
            blocking(|| fs::remove_dir_all(self.place.path(&directory)));
        }
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.place.path(name)).unwrap()
    }

    fn write(&self, name: &str, text: impl AsRef<[u8]>) {
        fs::write(self.place.path(name), text).unwrap();
    }
}

#[test]
fn three_lost_hosts_return_from_the_kit_and_the_repository() {
    let place = Place::new();
    let store = place.serve(&["--data", "store", "--bucket", "backups"]);
    let (key, secret) = (store.credentials().access_key().to_owned(), store.credentials().secret_key().to_owned());
    let backup =
        format!("to = \"s3://backups/main\"\nstore_endpoint = {:?}\nstore_region = \"us-east-1\"", store.endpoint());
    let hosts = Hosts::new(place, 3, "private-ca", &backup);
    hosts.write("store.env", format!("AWS_ACCESS_KEY_ID={key}\nAWS_SECRET_ACCESS_KEY={secret}\nAWS_ALLOW_HTTP=true\n"));
    let first = hosts.up(0, "--new --store-credentials store.env");
    assert_eq!(first.document["kit"]["lacks"], json!([]), "{}", first.document);
    let (authority, second, third) = (first.text("ca_fingerprint").to_owned(), hosts.join(1, 0), hosts.join(2, 0));
    hosts.json(2, "bucket create photos");
    let last = hosts.back_up(0);
    fs::rename(hosts.place.path(KIT), hosts.place.path("kit")).unwrap();

    hosts.lose(0, first);
    hosts.lose(1, second);
    hosts.assert_ends(1, "restore --kit kit --skip-network-check", 1, "node-3 is running");
    hosts.lose(2, third);
    fs::remove_file(hosts.place.path("store.env")).unwrap();
    fs::remove_file(hosts.place.path("cluster.toml")).unwrap();
    hosts.assert_ends(1, "restore --kit kit", 2, "entangle kit show KIT --cluster-file");
    hosts.write("cluster.toml", hosts.run(1, "kit show kit --cluster-file").succeeded().unwrap().out);

    hosts.assert_ends(1, "restore --kit kit", 2, "they may only be stopped");
    let restored = hosts.json(1, "restore --kit kit --yes");
    assert_eq!((&restored["name"], &restored["report"]["id"]), (&json!("node-2"), &json!(last)), "{restored}");
    hosts.assert_ends(1, "restore --kit kit", 1, "holds a node already");
    let second = hosts.up(1, "");
    assert_eq!(second.text("ca_fingerprint"), authority, "clients keep their pin");
    let _others = [hosts.join(0, 1), hosts.join(2, 1)];
    hosts.assert_ends(0, "bucket list", 0, "photos");
    assert_ne!(hosts.back_up(2), last);
    let status = blocking(|| hosts.run(0, "--json status --check").succeeded()).json();
    assert_eq!(status["kit"]["state"], "current", "{status}");
    assert_eq!(hosts.json(0, "cluster nodes")["members"].as_array().unwrap().len(), 3);
    assert_ne!(hosts.json(0, "kit check kit")["newest_backup"]["id"], json!(last));
    assert!(!hosts.read("log").contains(&secret));
}

#[test]
fn a_kit_is_private_outlives_a_note_and_is_not_lost_to_another() {
    let hosts = Hosts::single();
    let node = hosts.up(0, "--new");
    let last = hosts.back_up(0);
    let (text, shown) = (hosts.read(KIT), hosts.json(0, &format!("kit show {KIT} --secrets")));
    assert_eq!(fs::metadata(hosts.place.path(KIT)).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(text.contains("which is the repository"), "{text}");
    let key = shown["backup_key"].as_str().unwrap().trim();
    for line in ["kit show", "--json kit show", "kit check", "--json kit check"] {
        assert!(!hosts.run(0, &format!("{line} {KIT}")).succeeded().unwrap().out.contains(key), "{line}");
    }
    hosts.write("key", key);
    hosts.assert_ends(0, "backup list --from repository --key-file key", 0, &last);
    hosts.assert_ends(0, &format!("drill --from repository --key-file {KIT}"), 2, "give it with --kit");

    let wide = format!("\u{feff}My note: {}", text.replace('\n', " \r\n> "));
    hosts.write("note", wide.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    let mut piped = hosts.command(0, "backup --json list --kit -");
    piped.stdin(File::open(hosts.place.path("note")).unwrap());
    assert!(Ended::of(piped).json()["backups"].to_string().contains(&last));
    hosts.assert_ends(0, "backup --verify list --kit note", 2, "--verify cannot stand before");
    assert_eq!(hosts.json(0, "drill --kit note --report")["reported"], true);
    assert_eq!(hosts.json(0, "backup schedule show")["drill"]["last_success"]["backup"], json!(last));
    hosts.json(0, "scrub --kit note");
    hosts.write("short", &text[..text.len() - 80]);
    hosts.assert_ends(0, "restore --kit short", 3, "cut off");
    hosts.assert_ends(0, "kit write short", 1, "was not overwritten");

    hosts.write("cluster.toml", format!("leases.hold = false\n{}", hosts.read("cluster.toml")));
    hosts.assert_ends(0, "status", 0, "the recovery kit is out of date");
    let written = hosts.json(0, &format!("kit write {KIT}"));
    let state = hosts.json(0, "status")["kit"].clone();
    assert_eq!((&state["state"], &state["id"]), (&json!("current"), &written["id"]));

    hosts.write("plain.toml", "");
    let mut laptop = hosts.command(0, &format!("kit write {KIT} --keys node-1-keys --endpoint {}", node.endpoint()));
    laptop.env("ENTANGLE_CONFIG", hosts.place.path("plain.toml"));
    assert!(Ended::of(laptop).sentence().contains("it has the cluster file"));

    let other = Hosts::single();
    let _other = other.up(0, "--new");
    other.write("first", &text);
    let mut foreign = other.command(0, "kit write new");
    other.write("foreign.toml", other.read("cluster.toml").replace(&other.mesh[0], &hosts.mesh[0]));
    foreign.env("ENTANGLE_CONFIG", other.place.path("foreign.toml"));
    assert!(Ended::of(foreign).sentence().contains("is not the file of this cluster"));
    other.assert_ends(0, "kit write first", 1, "the kit of another cluster");
    assert_eq!(other.read("first"), text);
    other.json(0, "kit write first --replace");
    assert_ne!(other.json(0, "kit show first")["cluster"], shown["cluster"]);
}

#[test]
fn a_restore_runs_as_the_services_user_and_is_a_copy_while_the_cluster_may_run() {
    let hosts = Hosts::single();
    let node = hosts.up(0, "--new");
    hosts.back_up(0);
    let copy = hosts.json(0, &format!("restore --kit {KIT} --data copy"));
    assert_eq!(copy["report"]["quarantined"], true, "{copy}");
    hosts.lose(0, node);
    fs::create_dir(hosts.place.path("node-1-keys")).unwrap();
    hosts.write("node-1-keys/node.key", "");
    hosts.assert_ends(0, &format!("restore --kit {KIT} --yes"), 1, "move the keys directory away");
    fs::remove_dir_all(hosts.place.path("node-1-keys")).unwrap();

    let (root, config) = (hosts.place.path(""), hosts.place.path("cluster.toml"));
    let (root, config) = (root.display(), config.display());
    let script = format!(
        "#!/bin/sh\necho \"${{0##*/}} $*\" >> {root}/calls\ncase $1 in\n\
         show) echo 'LoadState=loaded\nUser=store\nExecStart={{ path=entangle ; argv[]=entangle serve --config {config} ; pid=0 }}' ;;\n\
         --reuid) shift 5; exec \"$@\" ;;\nesac\n"
    );
    hosts.write("script", script);
    for program in ["bin/systemctl", "bin/setpriv", "bin/install"] {
        // A file that this process has written may still be open in a child of another test, and could then not be run.
        let mut install = Command::new("install");
        assert!(install.args(["-D", "script", program]).current_dir(hosts.place.path("")).status().unwrap().success());
    }
    // It accepts connections, and never responds.
    let silent = blocking(|| TcpListener::bind(&hosts.mesh[0]));
    hosts.assert_ends(0, &format!("restore --kit {KIT}"), 5, "the cluster may still run");
    assert_eq!(fs::read_dir(hosts.place.path("node-1")).into_iter().flatten().count(), 0, "the host can still join");
    drop(silent);
    hosts.assert_ends(0, &format!("restore --kit {KIT}"), 2, "add --yes");

    fs::rename(hosts.place.path("repository"), hosts.place.path("moved")).unwrap();
    let restored = hosts.json(0, &format!("restore --kit {KIT} --from moved --quarantine"));
    assert_eq!((&restored["name"], &restored["report"]["quarantined"]), (&json!("node-1"), &json!(true)), "{restored}");
    assert!(hosts.read("calls").contains("setpriv --reuid store --regid store"), "{}", hosts.read("calls"));
    assert!(hosts.place.path("node-1-keys/policy-before-restore").exists());
}
