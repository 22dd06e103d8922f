//! `entangle up`, the cluster file, and commands that read their host's settings.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use testkit::ports::free_address;
use testkit::wait::blocking;

use crate::support::{Ended, Place, Serving};

const NAMES: [&str; 3] = ["node-1", "node-2", "node-3"];

/// Hosts on one machine, each with its own directories and ports.
struct Hosts {
    place: Place,
    /// The mesh and S3 addresses of each.
    addresses: Vec<(String, String)>,
}

impl Hosts {
    fn new(count: usize, tls: &str) -> Self {
        let hosts =
            Self { place: Place::new(), addresses: (0..count).map(|_| (free_address(), free_address())).collect() };
        let mut file = format!("tls = {tls}\nadmin.listen = \"off\"\n[members]\n");
        for ((name, region), (mesh, s3)) in NAMES.iter().zip(["london", "paris", "frankfurt"]).zip(&hosts.addresses) {
            file += &format!(
                "{name} = {{ region = \"{region}\", address = \"{mesh}\", data = \"{name}\", s3.listen = \"{s3}\" }}\n"
            );
        }
        fs::write(hosts.place.path("cluster.toml"), file).unwrap();
        hosts
    }

    fn edit(&self, from: &str, to: &str) {
        let file = fs::read_to_string(self.place.path("cluster.toml")).unwrap();
        assert!(file.contains(from), "{file}");
        fs::write(self.place.path("cluster.toml"), file.replace(from, to)).unwrap();
    }

    /// Without `PATH`, no test can reach the machine's `systemctl`.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.place.command(arguments);
        command.env("ENTANGLE_CONFIG", self.place.path("cluster.toml")).env("PATH", self.place.path("bin"));
        command
    }

    fn run(&self, arguments: &[&str]) -> Ended {
        Ended::of(self.command(arguments))
    }

    /// Runs a node in the foreground, and waits until it is ready.
    fn up(&self, arguments: &[&str]) -> Serving {
        Serving::spawn(self.command(&[&["--json", "up", "--foreground"], arguments].concat()), self.place.path("log"))
    }

    #[track_caller]
    fn assert_refused(&self, arguments: &[&str], cause: &str) {
        let refused = self.run(&[&["up", "--foreground"], arguments].concat());
        assert!(refused.code != 0 && refused.err.contains(cause), "{refused:?}");
        assert!(!refused.err.contains("entangle_join_"), "{refused:?}");
    }

    /// What `up` reports on the host of a running member.
    fn report(&self, member: &str) -> Value {
        self.run(&["--json", "up", "--foreground", "--name", member]).json()
    }

    /// The token that `member` prints for another host, as soon as it does.
    fn token(&self, member: &str, host: usize) -> String {
        blocking(|| {
            let report = self.report(member);
            report["members"][host]["token"].as_str().map(str::to_owned).ok_or(report)
        })
    }

    fn wipe(&self, name: &str) {
        for directory in [name.to_owned(), format!("{name}-keys")] {
            fs::remove_dir_all(self.place.path(&directory)).unwrap();
        }
    }

    /// Runs a command without connection flags on the host of a member.
    fn on(&self, member: &str, arguments: &[&str]) -> Ended {
        let mut command = self.command(arguments);
        command.env("ENTANGLE_NAME", member);
        Ended::of(command)
    }
}

#[test]
fn three_hosts_form_a_cluster_and_a_wiped_first_host_only_returns_to_it() {
    let hosts = Hosts::new(3, r#"{ cert = "cert.pem", key = "key.pem", ca = "cert.pem" }"#);
    hosts.edit("\"frankfurt\",", "\"frankfurt\", role = \"arbiter\",");
    hosts.assert_refused(&["--name", "node-1", "--new"], "cert.pem");
    let certified = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    fs::write(hosts.place.path("cert.pem"), certified.cert.pem()).unwrap();
    fs::write(hosts.place.path("key.pem"), certified.signing_key.serialize_pem()).unwrap();
    hosts.assert_refused(&["--name", "node-2", "--new"], "node-2 needs a token");
    assert_eq!(hosts.run(&["serve", "--name", "node-2", "--bootstrap"]).code, 4);

    let first = hosts.up(&["--name", "node-1", "--new"]);
    assert!(!first.document.to_string().contains("entangle_join_"), "the output of a node is a log");
    let (key, moved) = (hosts.place.path("key.pem"), hosts.place.path("moved.pem"));
    fs::rename(&key, &moved).unwrap();
    let without_key = hosts.report("node-1");
    assert!(without_key["ok"] == false && without_key["problems"].to_string().contains("key.pem"), "{without_key}");
    fs::write(&key, rcgen::KeyPair::generate().unwrap().serialize_pem()).unwrap();
    let other_key = hosts.report("node-1");
    assert!(other_key["ok"] == false && other_key["problems"].to_string().contains("key.pem"), "{other_key}");
    fs::rename(&moved, &key).unwrap();
    let tokens = [1, 2].map(|host| hosts.token("node-1", host));
    let others = tokens.each_ref().map(|token| hosts.up(&[token]));
    assert_eq!(others[1].document["differences"], json!([]));
    assert_eq!(hosts.on("node-2", &["bucket", "create", "photos"]).code, 0);

    first.kill();
    hosts.wipe("node-1");
    hosts.assert_refused(&["--name", "node-1", "--new", "--skip-network-check"], "so the cluster exists");
    let token = hosts.token("node-2", 0);
    others.into_iter().for_each(Serving::kill);
    hosts.assert_refused(&["--name", "node-1"], "they may only be stopped");
    hosts.assert_refused(&[&token], "no member responds: node-2 at 127.0.0.1:");
    assert!(!hosts.place.path("node-1-keys").exists());

    // Neither is ready before the other runs. `serve` is what the service runs.
    let serve = hosts.command(&["--json", "serve", "--name", "node-3", "--join", &tokens[1]]);
    let _third = Serving::spawn(serve, hosts.place.path("log"));
    let _second = hosts.up(&[&tokens[0]]);
    let _first = hosts.up(&[&token]);
    let nodes = hosts.on("node-1", &["--json", "cluster", "nodes"]).json();
    assert_eq!((&nodes["members"], &nodes["arbiters"]), (&json!([2, 3, 4]), &json!([3])), "{nodes}");
    assert!(hosts.on("node-1", &["bucket", "list"]).out.contains("photos"));
    assert!(!fs::read_to_string(hosts.place.path("log")).unwrap().contains("entangle_join_"));
}

#[test]
fn a_join_that_cannot_work_names_its_cause() {
    let hosts = Hosts::new(3, "\"off\"");
    let _first = hosts.up(&["--name", "node-1", "--new"]);
    let token = hosts.token("node-1", 1);
    hosts.edit("paris", "madrid");
    hosts.assert_refused(&[&token], "differs from the cluster file of the host that printed this line, in the names");
    hosts.edit("madrid", "paris");
    hosts.assert_refused(&[&token, "--name", "node-3"], "the token is for node-2");

    // Nothing that is sent to the member's address arrives.
    let mut closed = hosts.command(&["up", "--foreground", &token]);
    closed.env("ENTANGLE_MESH", free_address());
    let closed = Ended::of(closed);
    assert!(closed.sentence().starts_with("node-1 cannot reach this host"), "{closed:?}");

    let spare = hosts.token("node-1", 1);
    let _second = hosts.up(&[&token]);
    hosts.assert_refused(&[&token.replace("node-2", "node-3")], "the token was used before");
    hosts.assert_refused(&[&spare], "a node that did not join with this token");
    let mut twin = hosts.command(&["up", "--foreground", &spare]);
    twin.env("ENTANGLE_DATA", "twin");
    assert!(Ended::of(twin).sentence().contains("a running member is never replaced"));
}

#[test]
fn an_interrupted_enrolment_is_finished_by_the_same_command() {
    let hosts = Hosts::new(2, "\"off\"");
    let enrol = |arguments: &[&str]| hosts.run(&[&["up", "--step", "enrol"], arguments].concat()).succeeded().unwrap();
    // The record is the last file that an enrolment writes.
    enrol(&["--name", "node-1", "--new"]);
    fs::remove_file(hosts.place.path("node-1-keys/cluster.toml")).unwrap();
    let _first = hosts.up(&["--name", "node-1", "--new"]);

    let token = hosts.token("node-1", 1);
    hosts.on("node-2", &["cluster", "fingerprint"]).succeeded().unwrap();
    let (join_key, saved) = (hosts.place.path("node-2-keys/join.key"), hosts.place.path("saved"));
    fs::copy(&join_key, &saved).unwrap();
    enrol(&[&token]);
    fs::remove_file(hosts.place.path("node-2-keys/cluster.toml")).unwrap();
    fs::copy(&saved, &join_key).unwrap();
    enrol(&[&token]);
    // At its first start, the service's node has the mesh port before it has a data directory.
    let port = std::net::UdpSocket::bind(free_address()).unwrap();
    let beside_a_node = |step| {
        let mut command = hosts.command(&["up", "--step", step, &token]);
        command.env("ENTANGLE_MESH", port.local_addr().unwrap().to_string());
        Ended::of(command).code
    };
    assert_eq!((beside_a_node("enrol"), beside_a_node("enrol-started")), (5, 0));
    let second = hosts.up(&[&token]);
    let nodes = hosts.on("node-2", &["--json", "cluster", "nodes"]).json();
    assert_eq!((&nodes["members"], nodes["nodes"].as_array().unwrap().len()), (&json!([1, 2]), 2), "{nodes}");
    assert!(!join_key.exists());

    second.kill();
    fs::remove_dir_all(hosts.place.path("node-2")).unwrap();
    hosts.assert_refused(&[&token], "has stored data there before; mount that directory");
}

#[test]
fn a_node_that_the_cluster_has_forgotten_exits() {
    let hosts = Hosts::new(2, "\"off\"");
    let _first = hosts.up(&["--name", "node-1", "--new"]);
    hosts.run(&["up", "--step", "enrol", &hosts.token("node-1", 1)]).succeeded().unwrap();
    blocking(|| hosts.on("node-1", &["cluster", "remove", "node-2"]).succeeded());
    let ended = hosts.run(&["serve", "--name", "node-2"]);
    assert!(ended.code == 0 && ended.out.contains("was removed from its cluster"), "{ended:?}");
}

#[test]
fn the_first_host_schedules_backups_and_an_older_file_does_not_undo_a_change() {
    let hosts = Hosts::new(2, "\"private-ca\"");
    let (repository, kit) = (hosts.place.path("repository"), hosts.place.path("entangle-kit.txt"));
    let section = format!(
        "[backup]\nto = \"{}\"\nshared_directory = true\nevery = \"1d\"\nkeep = 30\n\
         drill = {{ every = \"7d\", on = \"node-2\" }}\n[members]",
        repository.display()
    );
    hosts.edit("[members]", &section);
    fs::write(&repository, "a file is in the way").unwrap();
    hosts.assert_refused(&["--name", "node-1", "--new"], "no cluster was created, because the repository");
    assert!(!hosts.place.path("node-1-keys").exists());
    fs::remove_file(&repository).unwrap();

    // As if the command had been killed after it created the cluster.
    hosts.run(&["up", "--step", "enrol", "--name", "node-1", "--new"]).succeeded().unwrap();
    let first = hosts.up(&["--name", "node-1", "--new"]);
    assert_eq!((&first.document["backup"]["keep"], &first.document["backup_changed"]), (&json!(30), &json!(true)));
    assert!(hosts.report("node-1")["warnings"].to_string().contains("kit is still on this host"));
    let alone = hosts.on("node-1", &["doctor"]);
    assert!(alone.out.contains("Not stored yet") && alone.out.contains("problem  health: node-2"), "{alone:?}");
    blocking(|| hosts.on("node-1", &["status"]).provided(|ended| ended.out.contains("but not members: node-2")));
    fs::rename(&kit, hosts.place.path("stored-kit")).unwrap();
    let second = hosts.up(&[&hosts.token("node-1", 1)]);
    assert_eq!(second.text("ca_fingerprint"), first.text("ca_fingerprint"));
    assert!(second.document["warnings"] == json!([]) && !kit.exists(), "{}", second.document);
    let doctor = ["doctor", "--skip", "health,addresses,regions,clocks,space,keys,leases"];
    blocking(|| hosts.on("node-2", &doctor).succeeded());

    for (wrong, cause) in [
        ("disk.retain = 'lots'\n", "disk.retain"),
        ("website = { listen = '127.0.0.1:1', tls_cert = '/no/cert.pem', tls_key = '/no/key.pem' }\n", "/no/cert.pem"),
    ] {
        hosts.edit("admin.listen", &format!("{wrong}admin.listen"));
        let invalid = hosts.on("node-2", &doctor);
        assert!(invalid.code == 2 && invalid.err.contains(cause), "{invalid:?}");
        hosts.edit(wrong, "");
    }
    hosts.edit("keep = 30", "kepe = 30");
    let mistyped = hosts.on("node-2", &doctor);
    assert!(mistyped.code == 2 && mistyped.err.contains("backup.kepe"), "{mistyped:?}");
    hosts.edit("kepe = 30", "keep = 60");
    let changed = hosts.run(&["up", "--foreground", "--name", "node-1"]).succeeded().unwrap();
    assert!(changed.out.contains("keep from 30 to 60"), "{changed:?}");
    let confirmed = hosts.run(&["up", "--foreground", "--name", "node-1", "--replace-schedule"]).succeeded().unwrap();
    assert!(confirmed.out.contains("The schedule of backups is confirmed"), "{confirmed:?}");
    let outdated = |ended: &Ended| ended.out.contains("entangle kit write");
    blocking(|| hosts.on("node-2", &["status"]).provided(outdated));
    hosts.edit("keep = 60", "keep = 30");
    let stale = blocking(|| Some(hosts.report("node-2")).filter(|report| report["backup"]["keep"] == 60).ok_or("30"));
    assert!(stale["ok"] == false && stale["problems"].to_string().contains("its keep is 60, not 30"), "{stale}");
    let replaced = hosts.run(&["--json", "up", "--foreground", "--name", "node-2", "--replace-schedule"]);
    assert_eq!((replaced.code, &replaced.json()["backup"]["keep"]), (0, &json!(30)), "{replaced:?}");

    [first, second].into_iter().for_each(Serving::kill);
    hosts.wipe("node-1");
    hosts.assert_refused(&["--name", "node-1", "--new"], "already holds backups");
    hosts.run(&["restore", "--kit", "stored-kit", "--name", "node-1", "--yes"]).succeeded().unwrap();
    let _restored = hosts.up(&["--name", "node-1"]);
    hosts.assert_refused(&[&hosts.token("node-1", 1)], "that node must never run again");
}

#[test]
fn a_running_cluster_adopts_the_file_without_a_restart() {
    let hosts = Hosts::new(2, "\"off\"");
    // A member's own settings file, from which the commands take its directories, name and address.
    let on = |host: usize, arguments: &[&str]| {
        let ((mesh, s3), name, region) = (&hosts.addresses[host], NAMES[host], ["london", "paris"][host]);
        let ports = format!("mesh.listen = \"{mesh}\"\ns3.listen = \"{s3}\"\nadmin.listen = \"off\"\n");
        let path = hosts.place.path(&format!("{name}.toml"));
        fs::write(&path, format!("name = \"{name}\"\nregion = \"{region}\"\ndata = \"{name}\"\n{ports}")).unwrap();
        let mut command = hosts.place.command(arguments);
        command.env("ENTANGLE_CONFIG", path);
        command
    };
    let output = |host, arguments: &[&str]| Ended::of(on(host, arguments)).succeeded().unwrap().out;
    output(0, &["cluster", "init"]);
    let first = Serving::spawn(on(0, &["--json", "serve"]), hosts.place.path("log"));
    assert!(Ended::of(on(0, &["cluster", "init"])).sentence().contains("stop it first"));
    let fingerprint = output(1, &["cluster", "fingerprint"]);
    let token = output(0, &["cluster", "token", "--member", "--for", fingerprint.trim()]);
    let second = Serving::spawn(on(1, &["--json", "serve", "--join", token.trim()]), hosts.place.path("log"));
    assert!(!hosts.place.path("entangle-data-keys").exists());

    for name in ["node-2", "node-1"] {
        let report = hosts.report(name);
        assert_eq!((&report["ok"], &report["differences"]), (&json!(true), &json!([])), "{report}");
    }
    hosts.edit("\"paris\",", "\"madrid\", role = \"arbiter\",");
    let differs = hosts.run(&["up", "--foreground", "--name", "node-1"]);
    assert_eq!(differs.code, 1, "{differs:?}");
    for difference in ["node-2 is in paris, not in madrid", "entangle cluster role node-2 arbiter"] {
        assert!(differs.out.contains(difference), "{differs:?}");
    }
    hosts.assert_refused(&["--name", "node-2"], "a member cannot change its region");
    assert!(hosts.on("node-1", &["cluster", "init"]).sentence().contains("run `entangle up`"));
    second.stop();
    first.stop();
}

#[test]
fn the_service_is_started_after_the_enrolment_and_its_failure_is_reported() {
    let hosts = Hosts::new(2, "\"off\"");
    let (root, config) = (hosts.place.path(""), hosts.place.path("cluster.toml"));
    let (root, config) = (root.display(), config.display());
    let script = format!(
        "#!/bin/sh\necho \"${{0##*/}} $*\" >> {root}/calls\ncase $1 in\n\
         show) echo 'LoadState=loaded\nUser=store\nProtectSystem=strict\nEnvironmentFiles={root}/environment (ignore_errors=yes)\n\
         SupplementaryGroups=tss ssl-cert\nExecStart={{ path=entangle ; argv[]=entangle serve --config {config} ; pid=0 }}' ;;\n\
         enable) : > {root}/started ;;\nis-active) test -e {root}/started -a ! -e {root}/failed ;;\n-G) echo 7 8 ;;\n\
         -d) shift 7; /bin/mkdir -p \"$1\" ;;\n-D) /bin/cp \"$4\" {root}/drop-in ;;\n\
         --reuid) shift 5; exec \"$@\" ;;\nesac\n"
    );
    fs::write(hosts.place.path("script"), script).unwrap();
    for program in ["bin/systemctl", "bin/setpriv", "bin/install", "bin/id"] {
        // A file that this process has written may still be open in a child of another test, and could then not be run.
        let mut install = Command::new("install");
        assert!(
            install.arg("-D").args(["script", program]).current_dir(hosts.place.path("")).status().unwrap().success()
        );
    }
    fs::write(
        hosts.place.path("environment"),
        format!("ENTANGLE_DATA={root}/volume\nAWS_EC2_METADATA_DISABLED=true\n"),
    )
    .unwrap();
    let calls = || fs::read_to_string(hosts.place.path("calls")).unwrap();

    assert_eq!(hosts.run(&["up", "--name", "node-1"]).code, 2);
    assert!(calls().contains("setpriv --reuid store --regid store") && !calls().contains("enable"), "{}", calls());
    assert!(calls().contains("--groups=7,8,tss,ssl-cert"), "{}", calls());
    let is_root = rustix::process::geteuid().is_root();
    assert_eq!(calls().contains("install -d -m 700 -o store -g store /proc/"), is_root, "{}", calls());
    assert!(calls().contains("systemctl daemon-reload"), "{}", calls());
    let drop_in = fs::read_to_string(hosts.place.path("drop-in")).unwrap();
    assert!(drop_in.contains("/volume\"\nReadWritePaths=\"-/") && drop_in.ends_with("/volume-keys\"\n"), "{drop_in}");
    fs::write(hosts.place.path("failed"), "").unwrap();
    let failed = hosts.run(&["up", "--name", "node-1", "--new"]);
    assert!(failed.code == 1 && failed.err.contains("journalctl -u entangle"), "{failed:?}");
    assert!(calls().contains("systemctl enable --now entangle.service"), "{}", calls());

    fs::remove_file(hosts.place.path("failed")).unwrap();
    let mut serve = hosts.command(&["--json", "serve"]);
    serve.env("ENTANGLE_DATA", hosts.place.path("volume"));
    let _node = Serving::spawn(serve, hosts.place.path("log"));
    let ready = hosts.run(&["up"]).succeeded().unwrap();
    assert!(ready.out.contains("On node-2, run:") && ready.out.contains(" node-2:"), "{ready:?}");
}
