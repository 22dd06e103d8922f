//! The questions before changes that cannot be undone, and the durations and dates that commands show. The program `script`
//! of util-linux provides the terminal.
#![cfg(target_os = "linux")]

use std::io::Write as _;
use std::process::{Command, Stdio};

use crate::cluster::{change, founded, join};
use crate::support::{Ended, Place, Serving, ended_in_time};

/// A node, and commands that go to it.
struct Site {
    node: Serving,
    place: Place,
}

impl Site {
    async fn new(start: impl FnOnce(&Place) -> Serving) -> Self {
        let place = Place::new();
        let node = start(&place);
        node.client().create_bucket("photos").await.unwrap();
        node.client().put_object("photos", "ada", "first").await.unwrap();
        Self { node, place }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = self.place.command(&line.split(' ').collect::<Vec<_>>());
        command.env("ENTANGLE_ENDPOINT", self.node.endpoint());
        let credentials = self.node.credentials();
        command
            .env("ENTANGLE_ACCESS_KEY", credentials.access_key())
            .env("ENTANGLE_SECRET_KEY", credentials.secret_key());
        command
    }

    /// The output of a command that succeeds without a terminal.
    #[track_caller]
    fn run(&self, line: &str) -> String {
        Ended::of(self.command(line)).succeeded().unwrap().out
    }

    /// The exit code, and the words on the screen.
    fn at_terminal(&self, line: &str, answer: &str) -> (i32, String) {
        let (inner, mut script) = (self.command(line), Command::new("script"));
        for (name, value) in inner.get_envs() {
            match value {
                Some(value) => script.env(name, value),
                None => script.env_remove(name),
            };
        }
        script.args(["-qec", &format!("exec \"$PROGRAM\" {line}"), "/dev/null"]).current_dir(self.place.path(""));
        script.env("PROGRAM", inner.get_program()).env("SHELL", "/bin/sh").env("NO_COLOR", "1");
        let mut child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program `script`");
        let (mut keyboard, screen) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        // A command that asks nothing may have exited already.
        let _ = writeln!(keyboard, "{answer}");
        let screen = std::thread::spawn(move || std::io::read_to_string(screen).unwrap());
        let code = ended_in_time(&mut child).code().unwrap();
        (code, screen.join().unwrap().split_whitespace().collect::<Vec<_>>().join(" "))
    }

    #[track_caller]
    fn declines(&self, line: &str, effect: &str) {
        let (code, screen) = self.at_terminal(line, "no");
        assert!(code == 1 && screen.contains(effect) && screen.contains("[y/N]"), "{line}: {code}: {screen}");
    }

    #[track_caller]
    fn is_not_asked(&self, line: &str) {
        let (code, screen) = self.at_terminal(line, "no");
        assert!(code == 0 && !screen.contains("[y/N]"), "{line}: {code}: {screen}");
    }
}

#[tokio::test]
async fn a_retention_is_shown_and_confirmed_at_a_terminal_only() {
    let site = Site::new(|place| place.serve(&[])).await;
    let retained = || site.run("snapshot list photos").matches("retained until").count();
    site.is_not_asked("snapshot create photos v1");
    site.declines("snapshot retain photos v1 --until 2207-01-31", "Until 2207-01-31 00:00:00 UTC, nobody can delete");
    site.declines("snapshot create photos v2 --retain 30y", "Retain the snapshot v2 for 30 years?");
    assert!(retained() == 0 && !site.run("snapshot list photos").contains("v2"));

    let (code, screen) = site.at_terminal("snapshot retain photos v1 --until 30d", "y");
    assert!(code == 0 && screen.contains("for 30 days?"), "{screen}");
    assert!(screen.contains(&format!("Cluster at {}", site.node.endpoint())), "{screen}");
    site.is_not_asked("snapshot create photos v2 --retain 1h --yes");
    assert!(site.run("snapshot create photos v3 --retain 1h").contains("Nobody can delete it before 2"));
    assert_eq!(retained(), 3);
}

#[tokio::test]
async fn what_loses_data_shows_its_effect_and_stops_at_a_no() {
    let site = Site::new(|place| place.serve(&[])).await;
    for line in ["snapshot window photos --duration 7d", "snapshot create photos v1", "snapshot fork photos v1 trial"] {
        site.run(line);
    }
    site.run("keys add app --allow read:s3://photos");
    let client = site.node.client();
    client.put_object("photos", "ada", "second").await.unwrap();
    client.put_object("photos", "new", "new").await.unwrap();
    client.create_bucket("plain").await.unwrap();
    client.put_object("plain", "ada", "plain").await.unwrap();
    for (line, effect) in [
        ("erase s3://plain/ada", "The bucket has 1 version of this key"),
        ("bucket delete plain --force", "Delete s3://plain with all its objects"),
        ("snapshot delete photos v1", "The snapshot was taken at 2"),
        ("snapshot restore s3://photos v1", "This overwrites 1 object,"),
        ("snapshot restore s3://photos v1 --delete", "overwrites or deletes 2 objects"),
        ("snapshot window photos --duration 1d --now", "up to 7 days of history"),
        ("snapshot detach trial --drop", "inherited objects of s3://trial"),
        ("keys remove app", "Remove the access key app?"),
        ("keys rotate app --grace 2h", "stops working in 2 hours"),
        ("roles remove reader", "Remove the role reader?"),
        ("cluster rotate-keys --access-keys", "every access key stops working at once"),
        ("cluster revoke 0123456789abcdef", "never works again"),
        ("cluster release", "The source must not run again"),
        ("group remove eu --discard-ledger", "audit log"),
        ("group purge eu photos --bypass-locks", "legal hold"),
        ("group skip eu", "may work again"),
        ("backup --to repository --key-file key --keep 3", "the newest 3 backups"),
        ("bucket uploads photos --idle 0s --abort", "including running ones"),
        ("bucket restore s3://photos --from repository --key-file key --with-locks", "compliance mode"),
        ("disk replace disk", "only not mounted"),
        ("disk remove disk --force", "are lost"),
        ("vault adopt cold", "only not mounted"),
        ("vault remove cold --force", "are lost"),
        ("target remove hook --force", "never sent"),
        ("scrub --accept-loss", "permanent gap"),
        ("ledger rebuild --data other", "lost ledger directory"),
    ] {
        site.declines(line, effect);
    }
    for (bucket, content) in [("photos", "second"), ("trial", "first"), ("plain", "plain")] {
        assert_eq!(client.read_object(bucket, "ada", 100).await.unwrap(), content);
    }
    assert!(site.run("keys list").contains("app") && site.run("snapshot list photos").contains("7 days"));

    // These lose nothing.
    client.delete_object("photos", "ada").await.unwrap();
    site.is_not_asked("snapshot restore s3://photos/ada v1");
    site.is_not_asked("snapshot window photos --duration 8d --now");
    site.is_not_asked("snapshot schedule photos --every 1d --keep 3");
    site.is_not_asked("cluster upgrade");
    // The flag may also stand first, for a command that asks by itself.
    site.is_not_asked("--yes bucket delete plain --force");
    site.is_not_asked("keys remove app --yes");
    assert!(!site.run("keys list").contains("app "));
}

#[tokio::test]
async fn the_removal_of_a_node_says_whether_it_is_a_member() {
    let site = Site::new(founded).await;
    let _second = join(&site.place, "second", "data");
    site.declines("cluster remove second", "The node is not a member");
    change(&site.place, &site.node, &["add", "second"]);
    site.declines("cluster remove 2 --force", "second (r2) in us-east-1 is one of 2 members");
    site.declines("cluster replace second third", "can only return as a new node");
    assert!(site.run("cluster nodes").contains("2 members"));
}

#[tokio::test]
async fn lengths_are_shown_as_they_were_written() {
    let site = Site::new(|place| place.serve(&[])).await;
    for (line, words) in [
        ("snapshot window photos --keep 1y", "keeps 1 year of history"),
        ("snapshot window photos --duration 6months", "snapshot window s3://photos --duration 1y"),
        ("snapshot list photos", "6 months, readable from"),
        ("snapshot schedule photos --every 90m --keep 2", "every 1 hour 30 minutes"),
        ("snapshot schedule photos --every 1d --keep 2", "every day,"),
        ("ledger retention --keep 7y", "kept for 7 years"),
        ("keys add app --expires 2207-01-31", "expires 2207-01-31 00:00:00 UTC"),
    ] {
        let shown = site.run(line);
        assert!(shown.contains(words), "{line}: {shown}");
    }
}
