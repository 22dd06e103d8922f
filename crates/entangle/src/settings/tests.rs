//! Precedence and completeness of the settings.
#![allow(clippy::unwrap_used)]

use super::*;

fn environment(variables: &[(&str, &str)]) -> Environment {
    Environment::new(variables.iter().map(|(name, value)| (name.into(), value.into()))).unwrap()
}

fn file(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file
}

#[test]
fn nothing_at_all_gives_the_defaults() {
    let settings = Settings::load(Layer::new(), &Environment::default(), None).unwrap();
    assert_eq!(settings.data, Path::new("entangle-data"));
    assert_eq!(settings.keys, Path::new("entangle-data-keys"));
    assert_eq!(settings.s3.to_string(), "127.0.0.1:9000");
    assert_eq!(settings.admin.unwrap().to_string(), "127.0.0.1:9600");
    assert_eq!(settings.bench, Bench::default());
    let node = node::NodeConfig::new("entangle-data");
    assert_eq!(settings.disk_reserve_len, node.reserve_len);
    assert_eq!(settings.disk_journal_len, node.checkpoint_len);
    assert_eq!(settings.disk_retain_len, node.storage.retained_journal_len);
    assert_eq!(settings.write_timeout, node.write_timeout);
    assert_eq!(settings.region, node.region);
    assert_eq!(settings.receipts, node.receipts);
}

#[test]
fn flags_over_environment_over_file_over_defaults() {
    let file = file("region = \"from-file\"\n[s3]\nlisten = \"127.0.0.1:1\"\n[admin]\nlisten = \"127.0.0.1:2\"\n");
    let environment = environment(&[("ENTANGLE_S3", "127.0.0.1:3"), ("ENTANGLE_ADMIN", "127.0.0.1:4")]);
    let flags = Layer::from([("admin.listen", "127.0.0.1:5".to_owned())]);
    let settings = Settings::load(flags, &environment, Some(file.path())).unwrap();
    assert_eq!(settings.region, "from-file");
    assert_eq!(settings.s3.port(), 3);
    assert_eq!(settings.admin.unwrap().port(), 5);
    assert_eq!(settings.data, Path::new("entangle-data"));
}

#[test]
fn every_setting_has_three_names_and_each_is_read() {
    for row in TABLE {
        let path = file(&format!("{} = \"from the file\"", row.key));
        let flags = Layer::from([(row.key, "from the flag".to_owned())]);
        let given = environment(&[(row.variable, "from the environment")]);
        let (mut layers, _) = Layers::of_node(flags, &given, Some(path.path())).unwrap();
        assert_eq!(layers.find(row.key), Sourced { text: "from the flag".into(), origin: Origin::Flag(row.flag) });
        layers.flags.clear();
        assert_eq!(layers.find(row.key).origin, Origin::Variable(row.variable));
        let nothing = Environment::default();
        layers.environment = &nothing;
        assert_eq!(layers.find(row.key).text, "from the file");
        layers.file.clear();
        assert_eq!(layers.find(row.key).text, row.default);
    }
}

#[test]
fn errors_name_where_the_value_was_found() {
    let path = file("[s3]\nlisten = \"nine thousand\"\n");
    let refused = Settings::load(Layer::new(), &Environment::default(), Some(path.path())).unwrap_err();
    assert!(refused.sentence.starts_with("s3.listen in "), "{refused}");
    let refused = Settings::load(Layer::new(), &environment(&[("ENTANGLE_MEMORY_STATE", "much")]), None).unwrap_err();
    assert!(refused.sentence.starts_with("ENTANGLE_MEMORY_STATE: \"much\" is not a size"), "{refused}");
    assert_eq!(refused.exit, crate::exit::Exit::Usage);
}

#[test]
fn the_state_cache_grows_with_the_memory_budget() {
    let caches_mib = |variables: &[(&str, &str)]| {
        let memory = Settings::load(Layer::new(), &environment(variables), None).unwrap().memory;
        (memory.state_len >> 20, memory.objects_len >> 20)
    };
    assert_eq!(caches_mib(&[("ENTANGLE_MEMORY", "1GiB")]), (32, 32));
    assert_eq!(caches_mib(&[("ENTANGLE_MEMORY", "32GiB")]), (1024, 64));
    let pool_mib = node::memory::MemoryPlan::new(32 << 30, 0).pool_len as u64 >> 20;
    let objects = format!("{}MiB", pool_mib - 128);
    let tight = caches_mib(&[("ENTANGLE_MEMORY", "32GiB"), ("ENTANGLE_MEMORY_OBJECTS", objects.as_str())]);
    assert_eq!(tight, (64, pool_mib - 128));
}

#[test]
fn the_caches_fit_into_the_memory_budget() {
    let load =
        |variables: &[(&str, &str)]| Settings::load(Layer::new(), &environment(variables), None).map(|it| it.memory);
    let (memory, node) = (load(&[("ENTANGLE_MEMORY", "4Gi")]).unwrap(), node::NodeConfig::new("data"));
    assert_eq!((memory.budget_len, memory.state_len), (node.memory_len, node.state_cache_len));
    assert_eq!(load(&[("ENTANGLE_MEMORY", "512MiB")]).unwrap().objects_len, 16 << 20);
    assert!(load(&[("ENTANGLE_MEMORY", "100M")]).unwrap_err().sentence.contains("at least 256MiB"));
    assert!(load(&[("ENTANGLE_MEMORY", "1G"), ("ENTANGLE_MEMORY_STATE", "1G")]).is_err());
    assert!(load(&[("ENTANGLE_MEMORY_STATE", "1TiB")]).unwrap().budget_len > 1 << 40);
}

#[test]
fn a_certificate_needs_its_key() {
    let flags = Layer::from([("s3.tls_cert", "cert.pem".to_owned())]);
    let refused = Settings::load(flags, &Environment::default(), None).unwrap_err();
    assert!(refused.sentence.contains("--s3-tls-cert is given alone"), "{refused}");
    assert!(refused.sentence.contains("--s3-tls-key"), "{refused}");
}

#[test]
fn settings_for_measurements_come_from_the_environment() {
    let found = environment(&[("ENTANGLE_FLUSH_DELAY_MS", "5"), ("ENTANGLE_BENCH_LEDGER", "off")]);
    let settings = Settings::load(Layer::new(), &found, None).unwrap();
    assert_eq!(
        settings.bench,
        Bench { flush_delay: Duration::from_millis(5), without_ledger: true, ..Bench::default() }
    );
    for (name, value) in [
        ("ENTANGLE_FLUSH_DELAY_MS", "five"),
        ("ENTANGLE_BENCH_LEDGER", "maybe"),
        ("ENTANGLE_TEST_JOB_SPEED", "0"),
        ("ENTANGLE_TEST_SEGMENT_MIB", "7"),
    ] {
        let refused = Settings::load(Layer::new(), &environment(&[(name, value)]), None).unwrap_err();
        assert!(refused.sentence.starts_with(name), "{refused}");
    }
}

#[test]
fn single_sign_on_needs_a_safe_issuer_a_client_and_a_readable_secret() {
    let load = |variables: &[(&str, &str)]| Settings::load(Layer::new(), &environment(variables), None);
    let (issuer, id) =
        (("ENTANGLE_ADMIN_OIDC_ISSUER", "https://id.example"), ("ENTANGLE_ADMIN_OIDC_CLIENT_ID", "console"));
    let (saved, secret) = (file("\u{feff}hunter2\r\n"), "ENTANGLE_ADMIN_OIDC_SECRET_FILE");
    let settings = load(&[issuer, id, (secret, saved.path().to_str().unwrap())]).unwrap();
    assert!(!format!("{settings:?}").contains("hunter2"));
    assert_eq!(settings.sign_on.unwrap().config().client_secret.unwrap().expose(), "hunter2");
    for (variables, expected) in [
        (&[issuer][..], "needs both"),
        (&[(issuer.0, "http://id.example"), id], "https URL"),
        (&[issuer, id, ("ENTANGLE_ADMIN_OIDC_CA", saved.path().to_str().unwrap())], "no certificate in PEM form"),
        (&[issuer, id, (secret, "hunter2")], "cannot be read"),
    ] {
        let message = load(variables).unwrap_err().to_string();
        assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
    }
}
