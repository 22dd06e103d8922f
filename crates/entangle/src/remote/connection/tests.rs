//! The precedence of connection settings, and which AWS profiles are used.
#![allow(clippy::unwrap_used)]

use std::ffi::OsString;

use super::*;
use crate::exit::Exit;

const SECRET: &str = "hush-hush";
const AWS_KEY: &str = "AKIAIOSFODNN7EXAMPLE";
const AWS_SESSION: &str = "ASIAIOSFODNN7EXAMPLE";
const ENTANGLE_SESSION: &str = "ASIA0123456789ABCDEF";

/// A home directory with the two AWS files.
struct Home(tempfile::TempDir);

impl Home {
    fn new(credentials: &str, config: &str) -> Self {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        std::fs::write(home.path().join(".aws/credentials"), credentials).unwrap();
        std::fs::write(home.path().join(".aws/config"), config).unwrap();
        Self(home)
    }

    fn environment(&self, variables: &[(&str, &str)]) -> Environment {
        let home = self.0.path().to_str().unwrap();
        let all = [("HOME", home)].into_iter().chain(variables.iter().copied());
        Environment::new(all.map(|(name, value)| (OsString::from(name), OsString::from(value)))).unwrap()
    }

    fn resolve(&self, args: &RemoteArgs, variables: &[(&str, &str)]) -> Result<Connection, Failure> {
        Connection::resolve_on(args, &self.environment(variables), || Ok(None))
    }

    fn log_in(&self, endpoint: &str, id: &str) {
        let (endpoint, key) = (endpoint.parse().unwrap(), Credentials::new(id, SECRET));
        SavedConnections::save(&self.environment(&[]), &endpoint, &key, None).unwrap();
    }

    fn resolve_without_flags(&self, variables: &[(&str, &str)]) -> Result<Connection, Failure> {
        self.resolve(&RemoteArgs::default(), variables)
    }
}

fn key(section: &str, id: &str) -> String {
    format!("[{section}]\naws_access_key_id = {id}\naws_secret_access_key = {SECRET}\n")
}

fn session(section: &str, id: &str) -> String {
    format!("{}aws_session_token = token-{SECRET}\n", key(section, id))
}

fn profile_flag(name: &str) -> RemoteArgs {
    RemoteArgs { profile: Some(name.to_owned()), ..RemoteArgs::default() }
}

fn access_key(connection: &Connection) -> Option<&str> {
    connection.options.credentials.as_ref().map(Credentials::access_key)
}

#[test]
fn flags_come_before_variables_the_keys_directory_and_profiles() {
    let home = Home::new(&[key("default", "of-default"), key("work", "of-work")].concat(), "");
    let directory = tempfile::tempdir().unwrap();
    let stored = Credentials::new("of-directory", SECRET);
    credentials::write(&credentials::path_in(directory.path()), &stored).unwrap();
    let variables = [
        ("ENTANGLE_ACCESS_KEY", "of-entangle"),
        ("ENTANGLE_SECRET_KEY", SECRET),
        ("AWS_ACCESS_KEY_ID", "of-aws"),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("ENTANGLE_KEYS", directory.path().to_str().unwrap()),
        ("AWS_PROFILE", "work"),
    ];
    let none = RemoteArgs::default();
    let pair = RemoteArgs { access_key: Some("of-flags".into()), secret_key: Some(SECRET.into()), ..none.clone() };
    let keys = RemoteArgs { keys: Some(directory.path().to_owned()), ..none.clone() };
    for (args, first, expected) in [
        (&pair, 0, "of-flags"),
        (&keys, 0, "of-directory"),
        (&profile_flag("default"), 0, "of-default"),
        (&none, 0, "of-entangle"),
        (&none, 2, "of-aws"),
        (&none, 4, "of-directory"),
        (&none, 5, "of-work"),
        (&none, 6, "of-default"),
    ] {
        assert_eq!(access_key(&home.resolve(args, &variables[first..]).unwrap()), Some(expected));
    }
}

#[test]
fn a_bad_variable_is_named() {
    let home = Home::new(&key("default", "of-default"), "");
    for (variable, expected) in [
        (("AWS_ACCESS_KEY_ID", "x"), "AWS_SECRET_ACCESS_KEY is not; set both"),
        (("AWS_ENDPOINT_URL", "localhost:9000"), "AWS_ENDPOINT_URL: \"localhost:9000\" is not an endpoint"),
        (("AWS_PROFILE", "x"), "AWS_PROFILE: there is no profile \"x\" in ~/.aws/credentials or ~/.aws/config"),
    ] {
        let refused = home.resolve_without_flags(&[variable]).unwrap_err();
        assert!(refused.exit == Exit::Usage && refused.sentence.contains(expected), "{refused}");
    }
}

#[test]
fn variables_name_other_files() {
    let home = Home::new("", "[default]\nrole_arn = of-another-account\n");
    std::fs::write(home.0.path().join("keys"), key("default", AWS_KEY)).unwrap();
    std::fs::write(home.0.path().join("settings"), key("profile work", "of-config")).unwrap();
    let found = home.resolve_without_flags(&[("AWS_SHARED_CREDENTIALS_FILE", "~/keys")]).unwrap();
    assert_eq!(access_key(&found), Some(AWS_KEY));
    let found = home.resolve(&profile_flag("work"), &[("AWS_CONFIG_FILE", "~/settings")]).unwrap();
    assert_eq!(access_key(&found), Some("of-config"));

    for variable in ["AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"] {
        let expected = format!("the file in {variable} does not exist; correct or unset the variable");
        assert_eq!(home.resolve_without_flags(&[(variable, SECRET)]).unwrap_err(), Failure::usage(expected));
    }
}

#[test]
fn a_named_profile_gives_the_settings_that_flags_and_variables_leave_open() {
    let settings = "endpoint_url = https://127.0.0.1:1\nregion = eu\nca_bundle = ca.pem\n";
    let home = Home::new(&key("work", "of-work"), &(session("profile work", "of-config") + settings));
    let options = home.resolve_without_flags(&[("AWS_PROFILE", "work")]).unwrap().options;
    assert_eq!(options.credentials, Some(Credentials::new("of-work", SECRET)), "the token belongs to the other key");
    assert_eq!(options.endpoint.to_string(), "https://127.0.0.1:1");
    assert_eq!((options.region.as_str(), options.ca), ("eu", Some(PathBuf::from("ca.pem"))));

    let variables = [("AWS_ENDPOINT_URL", "http://127.0.0.1:2"), ("AWS_REGION", "us"), ("ENTANGLE_CA", "own.pem")];
    let options = home.resolve(&profile_flag("work"), &variables).unwrap().options;
    assert_eq!(options.endpoint.to_string(), "http://127.0.0.1:2");
    assert_eq!((options.region.as_str(), options.ca), ("us", Some(PathBuf::from("own.pem"))));
}

#[test]
fn the_default_profile_is_left_out_if_it_is_meant_for_another_service() {
    let (here, elsewhere) = ("endpoint_url = http://localhost:9000", "endpoint_url = http://127.0.0.1:1");
    for (credentials, setting, reason) in [
        (key("default", "app"), "", None),
        (key("default", AWS_KEY), here, None),
        (session("default", ENTANGLE_SESSION), "", None),
        (key("default", AWS_KEY), "", Some("a key that AWS issued")),
        (session("default", AWS_SESSION), "", Some("a session token that Entangle did not issue")),
        (key("default", "app"), elsewhere, Some("the endpoint_url of another server")),
        (String::new(), "sso_session = work", Some("uses sso_session")),
        ("[default".to_owned(), "", Some("~/.aws/credentials cannot be used: line 1")),
    ] {
        let found = Home::new(&credentials, &format!("[default]\n{setting}\n")).resolve_without_flags(&[]).unwrap();
        assert_eq!(found.options.endpoint.to_string(), DEFAULT_ENDPOINT);
        assert_eq!(access_key(&found).is_some(), reason.is_none(), "{found:?}");
        assert!(found.unused_profile.as_deref().unwrap_or_default().contains(reason.unwrap_or_default()), "{found:?}");
    }
}

#[test]
fn a_session_token_of_aws_is_sent_only_with_the_flag() {
    let home = Home::new(&session("work", AWS_SESSION), "");
    let refused = home.resolve_without_flags(&[("AWS_PROFILE", "work")]).unwrap_err();
    assert!(refused.sentence.contains("name it with --profile") && !refused.sentence.contains(SECRET), "{refused}");
    let expected = Credentials::new(AWS_SESSION, SECRET).with_session_token(format!("token-{SECRET}"));
    assert_eq!(home.resolve(&profile_flag("work"), &[]).unwrap().options.credentials, Some(expected));
}

#[test]
fn an_unusable_profile_is_explained_without_its_secrets() {
    let complete = key("work", "app");
    for (credentials, expected) in [
        (format!("[work]\naws_secret_access_key = {SECRET}"), "in ~/.aws/credentials has no aws_access_key_id"),
        ("[work]\naws_access_key_id = app".to_owned(), "has no aws_secret_access_key"),
        (format!("[work]\ncredential_process = print {SECRET}"), "uses credential_process"),
        (format!("{complete}role_arn = reader"), "uses role_arn"),
        (format!("{complete}aws_session_token = {SECRET} {SECRET}"), "the aws_session_token of the profile \"work\""),
        (format!("{complete}endpoint_url = http://app:{SECRET}@127.0.0.1"), "must not contain credentials"),
    ] {
        let refused = Home::new(&credentials, "").resolve(&profile_flag("work"), &[]).unwrap_err();
        assert_eq!(refused.exit, Exit::Usage);
        assert!(refused.sentence.starts_with("--profile: ") && refused.sentence.contains(expected), "{refused}");
        assert!(!refused.sentence.contains(SECRET), "{refused}");
    }
}

#[test]
fn the_endpoint_of_a_selected_profile_is_not_passed_over() {
    let home = Home::new(&key("default", "app"), "[default]\nendpoint_url = http://127.0.0.1:1\n");
    let check = |variables: &[(&str, &str)]| home.resolve_without_flags(variables).unwrap().check_endpoint().is_ok();
    let (id, secret, named) =
        (("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", SECRET), ("AWS_PROFILE", "default"));
    assert!(check(&[named]) && check(&[id, secret]));
    assert!(check(&[id, secret, named, ("ENTANGLE_ENDPOINT", "http://127.0.0.1:2")]));
    assert!(!check(&[id, secret, named]));
    assert!(!check(&[("AWS_CONFIG_FILE", "~/.aws/config")]));
}

fn endpoint_flag(endpoint: &str) -> RemoteArgs {
    RemoteArgs { endpoint: Some(endpoint.to_owned()), ..RemoteArgs::default() }
}

fn chosen(connection: &Connection) -> (String, Option<&str>) {
    (connection.options.endpoint.to_string(), access_key(connection))
}

#[test]
fn a_saved_key_goes_only_to_its_own_endpoint() {
    let home = Home::new("", "");
    home.log_in("https://localhost:1", "first");
    home.log_in("https://localhost:2", "second");
    assert_eq!(chosen(&home.resolve_without_flags(&[]).unwrap()), ("https://localhost:2".to_owned(), Some("second")));
    for (endpoint, expected) in [
        ("https://LOCALHOST:1/", Some("first")),
        ("http://localhost:1", None),
        ("https://127.0.0.1:1", None),
        ("https://localhost:3", None),
    ] {
        let by_variable = home.resolve_without_flags(&[("AWS_ENDPOINT_URL", endpoint)]).unwrap();
        let by_flag = home.resolve(&endpoint_flag(endpoint), &[]).unwrap();
        assert_eq!((access_key(&by_variable), access_key(&by_flag)), (expected, expected), "{endpoint}");
    }
}

#[test]
fn a_command_that_names_a_key_ignores_the_saved_connection() {
    let home = Home::new(&[key("default", "of-default"), key("work", "of-work")].concat(), "");
    home.log_in("https://localhost:1", "saved");
    assert_eq!(access_key(&home.resolve_without_flags(&[]).unwrap()), Some("saved"));
    for (variables, expected) in [
        (&[("ENTANGLE_ACCESS_KEY", "of-entangle"), ("ENTANGLE_SECRET_KEY", SECRET)][..], "of-entangle"),
        (&[("AWS_PROFILE", "work")][..], "of-work"),
        (&[("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials")][..], "of-default"),
    ] {
        let found = home.resolve_without_flags(variables).unwrap();
        assert_eq!(chosen(&found), (DEFAULT_ENDPOINT.to_owned(), Some(expected)));
    }
    assert!(home.resolve_without_flags(&[("ENTANGLE_KEYS", "absent")]).is_err());
}

fn host(endpoint: &str, keys: &Path) -> HostSettings {
    let (endpoint, keys, ca) = (endpoint.to_owned(), keys.to_owned(), Some(PathBuf::from("ca.pem")));
    HostSettings { data: PathBuf::new(), keys, endpoint, ca, name: None, mesh: None, is_in_cluster_file: true }
}

#[test]
fn the_key_of_the_host_only_replaces_an_unsigned_request() {
    const HOST: &str = "https://localhost:1";
    let (home, keys) = (Home::new("", ""), tempfile::tempdir().unwrap());
    let resolve = |args: &RemoteArgs, variables: &[(&str, &str)]| {
        Connection::resolve_on(args, &home.environment(variables), || Ok(Some(host(HOST, keys.path())))).unwrap()
    };
    let none = RemoteArgs::default();
    assert_eq!(chosen(&resolve(&none, &[])), (HOST.to_owned(), None));
    assert!(resolve(&none, &[]).missing_key_advice().contains("credentials does not exist"));

    credentials::write(&credentials::path_in(keys.path()), &Credentials::new("of-host", SECRET)).unwrap();
    assert_eq!(chosen(&resolve(&none, &[])), (HOST.to_owned(), Some("of-host")));
    assert_eq!(resolve(&none, &[]).options.ca, Some(PathBuf::from("ca.pem")));
    assert_eq!(access_key(&resolve(&endpoint_flag(HOST), &[])), Some("of-host"));
    let elsewhere = resolve(&endpoint_flag("https://localhost:2"), &[]);
    assert_eq!((access_key(&elsewhere), &elsewhere.options.ca), (None, &None));
    let named = resolve(&none, &[("ENTANGLE_ACCESS_KEY", "named"), ("ENTANGLE_SECRET_KEY", SECRET)]);
    assert_eq!(chosen(&named), (DEFAULT_ENDPOINT.to_owned(), Some("named")));
    home.log_in("https://localhost:2", "saved");
    assert_eq!(access_key(&resolve(&none, &[])), Some("saved"));
}

#[test]
fn a_ca_of_the_endpoint_comes_before_that_of_aws_and_after_a_named_one() {
    const HOST: &str = "https://localhost:1";
    const SAVED: &str = "https://localhost:2";
    let (home, keys) = (Home::new("", ""), tempfile::tempdir().unwrap());
    let of_host = keys.path().join(frontend::CA_FILE);
    std::fs::write(&of_host, rcgen::generate_simple_self_signed(Vec::<String>::new()).unwrap().cert.pem()).unwrap();
    let key = Credentials::new("app", SECRET);
    credentials::write(&credentials::path_in(keys.path()), &key).unwrap();
    let resolve = |args: &RemoteArgs, variables: &[(&str, &str)]| {
        let environment = home.environment(&[variables, &[("AWS_CA_BUNDLE", "aws.pem")]].concat());
        let host = HostSettings { ca: Some(of_host.clone()), ..host(HOST, keys.path()) };
        Connection::resolve_on(args, &environment, || Ok(Some(host))).unwrap().options
    };
    let (none, own_key) = (RemoteArgs::default(), [("AWS_ACCESS_KEY_ID", "app"), ("AWS_SECRET_ACCESS_KEY", SECRET)]);
    assert_eq!(resolve(&none, &[]).ca.as_ref(), Some(&of_host));
    assert_eq!(resolve(&endpoint_flag(HOST), &own_key).ca.as_ref(), Some(&of_host));
    assert_eq!(resolve(&endpoint_flag(SAVED), &own_key).ca, Some("aws.pem".into()));
    assert_eq!(resolve(&none, &[("ENTANGLE_CA", "own.pem")]).ca, Some("own.pem".into()));

    let by_keys = RemoteArgs { keys: Some(keys.path().to_owned()), ..none.clone() };
    assert_eq!(resolve(&by_keys, &[]).endpoint.to_string(), DEFAULT_HTTPS_ENDPOINT);
    assert_eq!(resolve(&by_keys, &[]).ca.as_ref(), Some(&of_host));
    assert_eq!(resolve(&by_keys, &[("AWS_ENDPOINT_URL", "https://s3.example.org")]).ca, Some("aws.pem".into()));

    let endpoint = SAVED.parse().unwrap();
    SavedConnections::save(&home.environment(&[]), &endpoint, &key, Some(&of_host)).unwrap();
    let saved = Some(home.0.path().join(".entangle/ca-localhost-2.pem"));
    assert_eq!(resolve(&none, &[]).ca, saved);
    assert_eq!(resolve(&endpoint_flag(SAVED), &own_key).ca, saved);
    assert_eq!(resolve(&none, &[("ENTANGLE_CA", "own.pem")]).ca, Some("own.pem".into()));
}

#[test]
fn a_member_in_a_cluster_file_comes_before_the_default_profile_and_the_plain_default_endpoint() {
    const HOST: &str = "https://node-1.example.org:9000";
    let (home, keys) = (Home::new(&key("default", "of-default"), ""), tempfile::tempdir().unwrap());
    credentials::write(&credentials::path_in(keys.path()), &Credentials::new("of-host", SECRET)).unwrap();
    for (is_in_cluster_file, variables, endpoint, id) in [
        (true, &[][..], HOST, "of-host"),
        (true, &[("AWS_PROFILE", "default")][..], HOST, "of-default"),
        (true, &[("AWS_ACCESS_KEY_ID", "named"), ("AWS_SECRET_ACCESS_KEY", SECRET)][..], HOST, "named"),
        (true, &[("AWS_ENDPOINT_URL", "http://127.0.0.1:1")][..], "http://127.0.0.1:1", "of-default"),
        (false, &[][..], DEFAULT_ENDPOINT, "of-default"),
    ] {
        let host = HostSettings { is_in_cluster_file, ..host(HOST, keys.path()) };
        let found = Connection::resolve_on(&RemoteArgs::default(), &home.environment(variables), || Ok(Some(host)));
        assert_eq!(chosen(&found.unwrap()), (endpoint.to_owned(), Some(id)), "{variables:?}");
    }
}
