use std::{collections::BTreeMap, fs};

use super::*;

fn nothing_set(_: &str) -> Option<OsString> {
    None
}

fn in_directory(directory: &Path) -> ConfigOverrides {
    ConfigOverrides { data_dir: Some(directory.to_owned()), ..ConfigOverrides::default() }
}

fn with_file(text: &str) -> (tempfile::TempDir, Result<Config, ConfigError>) {
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join(CONFIG_FILE), text).expect("a file");
    let config = Config::load(in_directory(directory.path()), nothing_set);
    (directory, config)
}

#[test]
fn an_empty_configuration_has_the_documented_defaults() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = Config::load(in_directory(directory.path()), nothing_set).expect("a configuration");
    assert_eq!(config.listen, LISTEN_DEFAULT);
    assert_eq!(config.api_socket, directory.path().join("api.sock"));
    assert_eq!((config.http, config.mdns, config.profile), (None, true, Profile::Lan));
    assert_eq!((config.log_level.as_str(), config.log_format), (super::LOG_LEVEL_DEFAULT, LogFormat::Text));
    assert!(config.advertise.is_empty() && config.join.is_empty() && config.api_socket_group.is_none());
    assert!(!config.name.as_str().is_empty());
    assert_eq!((config.space_quota, config.documents_memory.to_string().as_str()), (None, "256 MiB"));
}

#[test]
fn a_file_can_set_every_key_and_flags_override_it() {
    let text = r#"
        name = "from-file"
        listen = ["/ip4/127.0.0.1/tcp/0"]
        advertise = ["/dns4/a.example/tcp/1"]
        join = ["b.example:4710"]
        http = "127.0.0.1:4711"
        api_socket = "/run/x.sock"
        api_socket_group = "staff"
        mdns = false
        profile = "wan"
        space_quota = "2GiB"
        documents_memory = "64MiB"
        log_level = "debug"
        log_format = "json"
        bootstrap = ["a", "b"]
        tls_cert = "chain.pem"
        tls_key = "key.pem"
        behind_proxy = true
        http_without_token = true
        declared_tokens = "tokens"
        allow_origin = ["https://app.example.org"]
        metrics_listen = "127.0.0.1:4712"
        metrics_hosts = true
        max_connections = 9
        memory_limit = "128MiB"
        proxy = "http://proxy.example:3128"
        no_proxy = ["a.example", "b.example"]
        ignore_certificate_dates = true
        dial_transports = ["tcp"]
        drain_timeout = 0
    "#;
    let (directory, config) = with_file(text);
    let config = config.expect("a configuration");
    assert_eq!(config.name.as_str(), "from-file");
    assert_eq!(config.http.map(|http| http.socket_addr().port()), Some(4711));
    assert_eq!((config.mdns, config.profile, config.log_format), (false, Profile::Wan, LogFormat::Json));
    assert_eq!(config.api_socket_group.as_deref(), Some("staff"));
    assert_eq!(config.space_quota.map(ByteSize::bytes), Some(2 << 30));
    assert_eq!(config.documents_memory.bytes(), 64 << 20);
    assert_eq!(config.bootstrap, ["a", "b"].map(Path::new));
    assert_eq!(config.tls_cert, Some("chain.pem".into()));
    assert_eq!(config.tls_key, Some("key.pem".into()));
    assert_eq!(config.declared_tokens, Some("tokens".into()));
    assert!(config.behind_proxy && config.http_without_token);
    assert!(config.metrics_hosts && config.ignore_certificate_dates);
    assert_eq!(config.allow_origin, Some(Origins(vec!["https://app.example.org".to_owned()])));
    assert_eq!(config.metrics_listen.map(|address| address.port()), Some(4712));
    assert_eq!(config.max_connections.map(u32::from), Some(9));
    assert_eq!(config.memory_limit.map(ByteSize::bytes), Some(128 << 20));
    assert_eq!(config.proxy, Some("proxy.example:3128".parse().expect("a proxy")));
    assert_eq!(config.no_proxy, Some("a.example,b.example".parse().expect("a list")));
    assert_eq!(config.dial_transports, Some("tcp".parse().expect("a list")));
    assert_eq!(config.drain_timeout, Some(DrainTimeout(std::time::Duration::ZERO)));
    // Only a file outside the data directory can set the first key, `data_dir`.
    assert!(KEYS[1..].iter().all(|key| text.contains(&format!(" {} = ", key.name))));

    let flags = ConfigOverrides {
        name: "from-flag".parse().ok(),
        listen: vec!["/ip4/127.0.0.1/tcp/9".into()],
        mdns: Some(true),
        profile: Some(Profile::Local),
        ..in_directory(directory.path())
    };
    let both = Config::load(flags, nothing_set).expect("a configuration");
    assert_eq!(both.name.as_str(), "from-flag");
    assert_eq!(both.listen, ["/ip4/127.0.0.1/tcp/9"]);
    assert_eq!((both.mdns, both.profile), (true, Profile::Local));
    assert_eq!((both.join, both.log_level.as_str()), (config.join, "debug"));
}

#[test]
fn file_errors_name_the_file_and_line() {
    let cases = [
        ("name = \"a\"\nnmae = \"b\"\n", 2, "unknown key `nmae`; did you mean `name`?"),
        ("\n\nmdns = \"yes\"\n", 3, "invalid type"),
        ("profile = \"moon\"", 1, "unknown variant `moon`"),
        ("\nhttp = \"nowhere\"", 2, "127.0.0.1:4711"),
        ("http = \"4711\"", 1, "invalid address"),
        ("name = \"\"", 1, "1 to 64 bytes"),
        ("name = \"a\"\nlisten = [", 2, ""),
        ("join = [\n'a',\n7]", 3, "invalid type"),
        ("\nbootstrap = [7]", 2, "expected a list of strings"),
        ("\ntls_cert = ['a']", 2, "expected a string, an integer or a boolean"),
        ("\nbehind_proxy = 'yes'", 2, "behind_proxy: invalid value \"yes\""),
    ];
    for (text, line, message) in cases {
        let (directory, config) = with_file(text);
        let error = config.expect_err(text).to_string();
        let place = format!("{}:{line}: ", directory.path().join(CONFIG_FILE).display());
        assert!(error.starts_with(&place) && error.contains(message), "{text:?}: {error}");
    }
}

#[test]
fn a_file_that_was_asked_for_must_exist_and_may_name_the_data_directory() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("mine.toml");
    let asked = ConfigOverrides { config: Some(path.clone()), ..ConfigOverrides::default() };
    let missing = Config::load(asked.clone(), nothing_set);
    assert!(matches!(missing, Err(ConfigError::Unreadable { .. })), "{missing:?}");

    fs::write(&path, "data_dir = \"/d\"").expect("a file");
    assert_eq!(Config::load(asked, nothing_set).expect("a configuration").data_dir, Path::new("/d"));
    let (_directory, inside) = with_file("data_dir = \"/d\"");
    assert!(matches!(inside, Err(ConfigError::DataDirInside { .. })), "{inside:?}");
}

#[test]
fn a_file_that_is_no_text_or_far_too_long_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join(CONFIG_FILE);
    fs::write(&path, b"name = \"a\"\n\xff").expect("a file");
    let load = || Config::load(in_directory(directory.path()), nothing_set);
    assert!(matches!(load(), Err(ConfigError::Wrong { line: 2, .. })));
    fs::write(&path, " ".repeat(1024 * 1024 + 1)).expect("a file");
    assert!(matches!(load(), Err(ConfigError::TooLong { .. })));
}

#[test]
fn a_socket_path_the_kernel_would_cut_is_refused_and_one_that_fits_is_not() {
    let long = |bytes: usize| ConfigOverrides {
        api_socket: Some(PathBuf::from(format!("/{}", "s".repeat(bytes - 1)))),
        data_dir: Some("/d".into()),
        ..ConfigOverrides::default()
    };
    assert!(Config::load(long(SOCKET_PATH_BYTES_MAX), nothing_set).is_ok());
    let error = Config::load(long(SOCKET_PATH_BYTES_MAX + 1), nothing_set).expect_err("too long").to_string();
    assert!(error.contains("108 bytes") && error.contains("--api-socket"), "{error}");
}

#[test]
fn tokens_can_be_waived_only_on_a_port_for_this_hosts_programs() {
    let faults = |lines: &str| load(&format!("http_without_token = true\n{lines}"), "").faults();
    for good in ["http = '127.0.0.1:1'", "http = '[::1]:1'\ndeclared_tokens = 'a'"] {
        assert_eq!(faults(good), [], "{good}");
    }
    for (bad, reason) in [
        ("", "http must also be set"),
        ("http = '0.0.0.0:1'", "0.0.0.0:1 is not loopback"),
        ("http = '[::]:1'\nbehind_proxy = true", "[::]:1 is not loopback"),
        ("http = '127.0.0.1:1'\nbehind_proxy = true", "behind_proxy opens"),
        ("http = '127.0.0.1:1'\nallow_origin = 'https://example.org'", "allow_origin opens"),
    ] {
        let [fault] = faults(bad).try_into().expect(bad);
        assert!(fault.key == "http_without_token" && fault.message.contains(reason), "{fault}");
    }
}

#[test]
fn the_api_on_tcp_is_loopback_or_refused_with_the_reason() {
    for good in ["127.0.0.1:4711", "127.8.8.8:1", "[::1]:4711", "localhost:80"] {
        assert_eq!(load(&format!("http = '{good}'"), "").faults(), [], "{good}");
    }
    for bad in ["0.0.0.0:4711", "10.0.0.1:4711", "[::]:4711"] {
        let faults = load(&format!("http = '{bad}'"), "").faults();
        assert!(faults[0].key == "http" && faults[0].message.contains("needs TLS"), "{faults:?}");
    }
    for bad in ["", "4711", "localhost", "localhost:x", "example.org:80"] {
        assert!(matches!(bad.parse::<HttpAddress>(), Err(HttpAddressError::NotAnAddress(_))), "{bad}");
    }
}

#[test]
fn environment_variables_are_equivalent_to_flags() {
    let set = BTreeMap::from([
        ("STARLING_NAME", "n"),
        ("STARLING_DATA_DIR", "/d"),
        ("STARLING_JOIN", "a:1, b:2,"),
        ("STARLING_HTTP", "127.0.0.1:1"),
        ("STARLING_MDNS", "false"),
        ("STARLING_PROFILE", "local"),
        ("STARLING_SPACE_QUOTA", "5 MiB"),
        ("STARLING_DOCUMENTS_MEMORY", "1GiB"),
        ("STARLING_LOG_FORMAT", "json"),
        ("STARLING_LOG_LEVEL", ""),
        ("STARLING_TLS_CERT", "chain.pem"),
    ]);
    let environment = |name: &str| set.get(name).map(OsString::from);
    let overrides = ConfigOverrides::from_environment(environment).expect("usable");
    let expected = ConfigOverrides {
        name: "n".parse().ok(),
        data_dir: Some("/d".into()),
        join: vec!["a:1".into(), "b:2".into()],
        http: "127.0.0.1:1".parse().ok(),
        mdns: Some(false),
        profile: Some(Profile::Local),
        space_quota: "5MiB".parse().ok(),
        documents_memory: "1GiB".parse().ok(),
        log_format: Some(LogFormat::Json),
        tls_cert: "chain.pem".into(),
        ..ConfigOverrides::default()
    };
    assert_eq!(overrides, expected);
    for (value, mdns) in [("1", Some(false)), ("yes", Some(false)), ("No", None), ("0", None), ("", None)] {
        let no_mdns = |name: &str| (name == "STARLING_NO_MDNS").then(|| OsString::from(value));
        assert_eq!(ConfigOverrides::from_environment(no_mdns).expect("usable").mdns, mdns, "{value:?}");
    }
    let wrong = |name: &str| (name == "STARLING_PROFILE").then(|| OsString::from("moon"));
    let error = ConfigOverrides::from_environment(wrong).expect_err("no such profile").to_string();
    assert_eq!(
        error,
        "STARLING_PROFILE: invalid value \"moon\": expected one of lan, wan, local, leaf, metered"
    );
}

fn load(file: &str, behind_proxy: &str) -> Explained {
    load_with(file, behind_proxy, ConfigOverrides::default())
}

/// Loads a file under a value of `STARLING_BEHIND_PROXY` and flags.
fn load_with(file: &str, behind_proxy: &str, flags: ConfigOverrides) -> Explained {
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join(CONFIG_FILE), file).expect("a file");
    let environment = |name: &str| (name == "STARLING_BEHIND_PROXY").then(|| behind_proxy.into());
    Explained::load(flags.or(in_directory(directory.path())), |_| Origin::Default, environment)
        .expect("a configuration")
}

#[test]
fn a_flag_overrides_the_environment_which_overrides_the_file() {
    assert!(!load("", "").config.behind_proxy);
    assert!(load("behind_proxy = true", "").config.behind_proxy);
    assert!(!load("behind_proxy = true", "false").config.behind_proxy);
    let flags = ConfigOverrides { behind_proxy: "true".into(), ..ConfigOverrides::default() };
    assert!(load_with("behind_proxy = false", "false", flags).config.behind_proxy);
    assert_eq!(load("behind_proxy = 7", "false").faults(), []);
}

#[test]
fn an_empty_list_in_the_file_replaces_the_default() {
    assert!(load("listen = []", "").config.listen.is_empty());
}

#[test]
fn seeds_that_can_never_be_dialled_are_reported() {
    let fault = |file: &str| load(file, "").unusable_seeds().map(|fault| fault.to_string());
    assert_eq!(fault("dial_transports = 'quic'"), None);
    assert_eq!(fault("dial_transports = 'quic'\njoin = ['wss://hub', 'hub:4710']"), None);
    for file in
        ["dial_transports = 'tcp'\njoin = ['wss://hub']", "proxy = 'p:1'\njoin = ['/dns/hub/udp/1/quic-v1']"]
    {
        assert!(fault(file).is_some_and(|text| text.contains("starling.toml:2: join: no address")), "{file}");
    }
}

#[test]
fn an_invalid_value_is_reported_with_its_line() {
    let faults = load("\nbehind_proxy = 7", "").faults();
    assert!(faults[0].to_string().contains("starling.toml:2: behind_proxy: invalid value"), "{faults:?}");
}

#[test]
fn the_password_of_a_proxy_is_in_no_setting_and_no_fault() {
    for url in ["http://till:secret@proxy:1", "https://till:secret@proxy", "till:secret"] {
        let explained = load(&format!("proxy = {url:?}"), "");
        let shown =
            format!("{:?}", (explained.settings(), explained.faults(), &explained.config, &explained));
        let shown =
            format!("{shown} {:?}", ConfigOverrides { proxy: url.into(), ..ConfigOverrides::default() });
        assert!(!shown.contains("secret"), "{shown}");
    }
}

#[test]
fn the_metered_profile_neither_listens_nor_dials_quic_by_default() {
    let quic = "/dns/hub/udp/1/quic-v1";
    let metered = load("profile = 'metered'", "");
    assert!(
        metered.config.profile == Profile::Metered
            && metered.config.listen.is_empty()
            && !metered.config.mdns
    );
    assert!(metered.config.egress().refusal(quic).is_some());
    let changed =
        load("profile = 'metered'\nlisten = ['/ip6/::/tcp/1']\ndial_transports = ['tcp', 'quic']", "");
    assert_eq!((changed.config.listen.len(), changed.config.egress().refusal(quic)), (1, None));
    assert!(!load("profile = 'wan'", "").config.profile.is_leaf());
    let leaf = load("profile = 'leaf'", "");
    assert!(leaf.config.profile == Profile::Leaf && leaf.config.listen.is_empty());
    assert!(leaf.config.egress().refusal(quic).is_none());
}

#[test]
fn variables_are_named_after_their_keys() {
    for key in KEYS {
        assert_eq!(key.variable, format!("STARLING_{}", key.name.to_uppercase()));
    }
}
