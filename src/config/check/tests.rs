use std::time::Duration;

use clap::{Args as _, FromArgMatches as _};
use muster_base::net::rate_limits::RateRules;
use muster_base::secrets::data_key::DataKey;

use crate::{Config, ConfigError, Flags, IdentityEnvironment, RestoreChoice, Settings};

fn none(_name: &str) -> Option<String> {
    None
}

fn check(pairs: &[(&str, &str)]) -> Result<Config, ConfigError> {
    Config::check(&Settings::merge(&Flags::from_pairs(pairs.iter().copied()), &none))
}

fn file(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file
}

#[test]
fn only_the_data_folder_is_required_on_loopback() {
    let config = check(&[("data", "/d"), ("grpc-listen", "127.0.0.1:1")]).unwrap();
    assert_eq!(config.peer_listen.to_string(), "127.0.0.1:31659");
    assert_eq!(config.compat_version.to_string(), "2.11.6");
    assert!(config.default_license_key);
}

#[test]
fn a_bucket_needs_a_key_even_on_an_insecure_server() {
    let problems = |destination| {
        let given = [("data", "d"), ("insecure", "true"), ("backup-to", destination)];
        check(&given).err().map_or_default(|error| error.to_string())
    };
    assert!(problems("s3://bucket").contains("in plaintext"), "{}", problems("s3://bucket"));
    assert_eq!(problems("backups"), "");
}

#[test]
fn only_a_server_on_loopback_is_private() {
    let is_private = |name, address| {
        check(&[("data", "d"), ("insecure", "true"), (name, address)]).unwrap().is_private()
    };
    assert!(is_private("grpc-listen", "127.0.0.1:1"));
    assert!(!is_private("grpc-listen", "0.0.0.0:1") && !is_private("shared-listen", "0.0.0.0:1"));
}

#[test]
fn zero_needs_no_unit_and_is_no_request_timeout() {
    let zero = |name| check(&[("data", "/d"), ("insecure", "true"), (name, "0")]);
    assert!(zero("drain-delay").is_ok());
    assert!(zero("request-timeout").unwrap_err().to_string().contains("must be above 0"));
}

#[test]
fn login_callbacks_use_the_host_of_the_api_by_default() {
    let config = check(&[("data", "/d"), ("grpc-listen", "127.0.0.1:1")]).unwrap();
    assert_eq!(config.login_listen.address.to_string(), "127.0.0.1:31657");
    assert!(config.login_listen.is_default);
    assert_eq!(config.identity_listen.address.to_string(), "127.0.0.1:31658");
    assert_eq!(config.ops_listen.to_string(), "127.0.0.1:31656");
    let said = [("data", "/d"), ("grpc-listen", "127.0.0.1:1"), ("login-listen", "0.0.0.0:2")];
    let error = check(&said).unwrap_err().to_string();
    assert!(error.contains("login-listen"), "{error}");
}

#[test]
fn the_session_duration_can_be_set_in_minutes() {
    let variable = |name: &str| (name == "SESSION_DURATION_MINUTES").then(|| "5".to_owned());
    let flags = |pairs: &[(&str, &str)]| {
        let usual = [("data", "/d"), ("insecure", "true")];
        let flags = Flags::from_pairs(usual.iter().chain(pairs).copied());
        Config::check(&Settings::merge(&flags, &variable))
    };
    assert_eq!(flags(&[]).unwrap().session_lifetime, Duration::from_mins(5));
    let said = flags(&[("session-duration", "2h")]).unwrap();
    assert_eq!(said.session_lifetime, Duration::from_hours(2));
    assert_eq!(said.unfollowed_session_lifetime, Duration::from_hours(2));
    assert_eq!(flags(&[]).unwrap().unfollowed_session_lifetime, Duration::from_mins(5));
    let usual = Flags::from_pairs([("data", "/d"), ("insecure", "true")]);
    let default = Config::check(&Settings::merge(&usual, &|_| None)).unwrap();
    assert_eq!(default.session_lifetime, Duration::from_hours(720));
    assert_eq!(default.unfollowed_session_lifetime, Duration::from_hours(12));
    for wrong in [("session-duration", "0s"), ("login-lifetime", "11m"), ("login-lifetime", "0s")] {
        let error = flags(&[wrong]).unwrap_err().to_string();
        assert!(error.contains(wrong.0), "{error}");
    }
}

#[test]
fn plaintext_from_other_hosts_needs_insecure() {
    let error = check(&[("data", "/d")]).unwrap_err().to_string();
    assert!(error.contains("--insecure"), "{error}");
    check(&[("data", "/d"), ("insecure", "true")]).unwrap();
    check(&[("data", "/d"), ("tls-cert", "c"), ("tls-key", "k")]).unwrap();
}

#[test]
fn all_problems_are_reported_together() {
    let error = check(&[
        ("grpc-listen", "nowhere"),
        ("tick", "soon"),
        ("compat-version", "two"),
        ("initial-cluster", "a"),
        ("tls-cert", "c"),
        ("own-address", "ftp://x"),
        // Invalid only in combination with other settings.
        ("peer-listen", "0.0.0.0:1"),
    ]);
    let lines = error.unwrap_err().0;
    for key in [
        "data",
        "grpc-listen",
        "tick",
        "compat-version",
        "initial-cluster",
        "tls-cert",
        "own-address",
        "peer-listen",
    ] {
        assert!(lines.iter().any(|line| line.starts_with(key)), "{key} in {lines:#?}");
    }
}

#[test]
fn an_initial_cluster_needs_this_replica_and_a_shared_secret() {
    let list = [
        ("data", "/d"),
        ("insecure", "true"),
        ("initial-cluster", "a=h:1"),
        ("initial-cluster", "b=h:2"),
    ];
    let lines = check(&list).unwrap_err().0;
    assert_eq!(lines.len(), 2, "{lines:#?}");
    let mut whole = list.to_vec();
    whole.extend([("name", "a"), ("bootstrap-token", "t")]);
    assert_eq!(check(&whole).unwrap().initial_cluster.len(), 2);
}

#[test]
fn problems_of_first_start_settings_are_warnings_later() {
    let data = tempfile::tempdir().unwrap();
    let folder = data.path().display().to_string();
    let cleaned = [
        ("data", folder.as_str()),
        ("name", "c"),
        ("insecure", "true"),
        ("join", "grpc://gone:1"),
        ("join-token-file", "/gone/token"),
        ("initial-cluster", "a=h:1"),
        ("initial-cluster", "b=h:2"),
        ("bootstrap-token-file", "/gone/bootstrap"),
    ];
    let problems = check(&cleaned).unwrap_err().0;
    std::fs::write(data.path().join("identity"), "").unwrap();
    let config = check(&cleaned).unwrap();
    assert_eq!(config.warnings.len(), problems.len());
    let pairs = config.warnings.iter().zip(&problems);
    assert!(pairs.clone().all(|(notice, problem)| notice.ends_with(problem)), "{pairs:?}");
    assert!(config.join.is_none() && config.bootstrap_token.is_none());
}

#[test]
fn tokens_are_not_missed_after_the_first_start() {
    let data = tempfile::tempdir().unwrap();
    let folder = data.path().display().to_string();
    let common = [("data", folder.as_str()), ("name", "a"), ("insecure", "true")];
    let founder = [&common[..], &[("initial-cluster", "a=h:1"), ("initial-cluster", "b=h:2")]];
    let joiner = [&common[..], &[("join", "grpc://h:1"), ("peer-address", "h:2")]];
    let all = [founder.concat(), joiner.concat()];
    for settings in &all {
        assert!(check(settings).unwrap_err().to_string().contains("token-file is required"));
    }
    std::fs::write(data.path().join("identity"), "").unwrap();
    for settings in &all {
        assert_eq!(check(settings).unwrap().warnings, Vec::<String>::new());
    }
}

#[test]
fn flags_override_variables_file_and_defaults() {
    let file = file("tick = \"1s\"\nname = \"file\"\nlog-level = \"warn\"\nsnapshot-entries = 5\n");
    let path = file.path().display().to_string();
    let variable = |name: &str| match name {
        "MUSTER_CONFIG" => Some(path.clone()),
        "MUSTER_NAME" | "MUSTER_LOG_LEVEL" => Some("debug".to_owned()),
        _ => None,
    };
    let flags = Flags::from_pairs([("name", "flag"), ("data", "/d"), ("insecure", "true")]);
    let config = Config::check(&Settings::merge(&flags, &variable)).unwrap();
    assert_eq!(config.name, "flag");
    assert_eq!(config.log.level, "debug");
    assert_eq!(config.timers.tick, Duration::from_secs(1));
    assert_eq!(config.timers.election_ticks, 10);
    assert_eq!(config.snapshots.entries, 5);
}

#[test]
fn a_flag_can_disable_a_switch_from_the_environment() {
    let variable = |name: &str| (name == "MUSTER_INSECURE").then(|| "true".to_owned());
    let said = |line: &[&str]| {
        let command = Flags::augment_args(clap::Command::new("serve"));
        let matches = command.try_get_matches_from([&["serve", "--data=/d"], line].concat());
        let flags = Flags::from_arg_matches(&matches.unwrap()).unwrap();
        Config::check(&Settings::merge(&flags, &variable))
    };
    said(&[]).unwrap();
    said(&["--insecure"]).unwrap();
    let refused = said(&["--insecure=false"]).unwrap_err().to_string();
    assert!(refused.contains("--insecure"), "{refused}");
}

/// The identity provider configuration from the variables `pairs`, or the problems.
fn identity(pairs: &[(&str, &str)]) -> Result<IdentityEnvironment, String> {
    let value = |name: &str| pairs.iter().find(|(known, _)| *known == name);
    let variable = |name: &str| value(name).map(|(_, value)| (*value).to_owned());
    let flags = Flags::from_pairs([("data", "/d"), ("insecure", "true")]);
    let config = Config::check(&Settings::merge(&flags, &variable));
    config.map(|config| config.environment.identity).map_err(|error| error.to_string())
}

#[test]
fn oidc_clients_from_the_environment_are_merged() {
    let auth = [
        ("ACTIVATE_AUTH", "true"),
        ("AUTH_CONFIG", "{issuer: http://i, client_id: pachd}"),
        ("AUTH_CLIENT_SECRET", "s1"),
    ];
    let clients = [
        ("IDP_CLIENTS", "- {id: pachd, name: pachd, trusted_peers: [a]}\n- {id: dash, name: D}\n"),
        ("IDP_ADDITIONAL_CLIENTS", "- {id: more, name: M, secret: own}"),
        ("TRUSTED_PEERS", "[dash]"),
        ("CONSOLE_OAUTH_ID", "dash"),
        ("CONSOLE_OAUTH_SECRET", "s2"),
    ];
    let read = identity(&[auth.as_slice(), clients.as_slice()].concat()).unwrap().clients;
    let secrets: Vec<_> = read.iter().map(|(it, _)| (it.id.as_str(), it.secret.as_str())).collect();
    assert_eq!(secrets, [("pachd", "s1"), ("dash", "s2"), ("more", "own")]);
    assert_eq!(read[0].0.trusted_peers, ["a", "dash"]);
    assert!(identity(&clients).unwrap().is_empty(), "clients need AUTH_CONFIG");
}

#[test]
fn invalid_identity_variables_are_reported_without_their_values() {
    let wrong = identity(&[("IDP_CONFIG", "hush"), ("IDP_CONNECTORS", "hush")]).unwrap_err();
    assert!(wrong.contains("IDP_CONFIG") && wrong.contains("IDP_CONNECTORS"), "{wrong}");
    assert!(!wrong.contains("hush"), "{wrong}");
    let read = identity(&[("IDP_CONFIG", "issuer: http://h"), ("IDP_CONNECTORS", "[]")]).unwrap();
    assert_eq!(read.settings.unwrap().issuer, "http://h");
    assert_eq!(read.connectors.unwrap().len(), 0);
}

#[test]
fn limits_and_exemptions_are_validated() {
    let lines = check(&[
        ("data", "/d"),
        ("insecure", "true"),
        ("rate-limit", "token=0/1m"),
        ("rate-limit", "tokens=5/1m"),
        ("trusted-proxy", "10.0.0.0/99"),
        ("unlimited-address", "everybody"),
        ("token-sweep", "soon"),
    ]);
    let lines = lines.unwrap_err().0;
    assert_eq!(lines.len(), 5, "{lines:#?}");
    assert!(lines.iter().any(|line| line.contains("is not a known limit")), "{lines:#?}");
    let off = [("data", "/d"), ("insecure", "true"), ("no-rate-limits", "true")];
    assert_eq!(check(&off).unwrap().rate_rules, RateRules::off());
    let some = [("data", "/d"), ("insecure", "true"), ("rate-limit", "login=off")];
    let rules = check(&some).unwrap().rate_rules;
    assert!(rules != RateRules::off() && rules != RateRules::default());
}

#[test]
fn unknown_settings_in_the_file_are_reported() {
    let file = file("grpc-lisen = \"1\"\ntick = 5\n");
    let flags = Flags { file: Some(file.path().display().to_string()), ..Flags::default() };
    let lines = Config::check(&Settings::merge(&flags, &none)).unwrap_err().0;
    assert!(lines.iter().any(|line| line.contains("grpc-lisen: there is no such")), "{lines:#?}");
    assert!(lines.iter().any(|line| line.starts_with("tick = \"5\"")), "{lines:#?}");
}

#[test]
fn printed_settings_have_sources_and_no_secrets() {
    let flags = Flags::from_pairs([("bootstrap-token", "hush"), ("name", "a")]);
    let variable = |name: &str| (name == "LICENSE_KEY").then(|| "hush".to_owned());
    let shown = Settings::merge(&flags, &variable).print();
    assert!(shown.contains("name = \"a\"  # flag --name\n"), "{shown}");
    assert!(shown.contains("tick = \"100ms\"  # default\n"), "{shown}");
    assert!(shown.contains("# LICENSE_KEY is set"), "{shown}");
    assert!(!shown.contains("hush"), "{shown}");
}

#[test]
fn d55_a_license_key_needs_an_enterprise_secret() {
    let variable = |name: &str| (name == "LICENSE_KEY").then(|| "code".to_owned());
    let flags = Flags::from_pairs([("data", "/d"), ("insecure", "true")]);
    let error = Config::check(&Settings::merge(&flags, &variable)).unwrap_err().to_string();
    assert!(error.contains("LICENSE_KEY and ENTERPRISE_SECRET"), "{error}");
}

#[test]
fn a_list_in_one_string_is_split_like_a_flag() {
    let list = "a=a.example:1,b=b.example:1, c=[::1]:2";
    let members = |text: &str| {
        let file = file(text);
        let pairs = [("data", "/d"), ("insecure", "true"), ("name", "b"), ("bootstrap-token", "t")];
        let mut flags = Flags::from_pairs(pairs);
        flags.file = Some(file.path().display().to_string());
        let config = Config::check(&Settings::merge(&flags, &none))?;
        Ok::<_, ConfigError>(config.initial_cluster.into_iter().map(|seed| seed.address))
    };
    let expected = ["a.example:1", "b.example:1", "[::1]:2"];
    assert!(members(&format!("initial-cluster = \"{list}\"")).unwrap().eq(expected));
    let items = list.replace(", ", ",").replace(',', "\", \"");
    assert!(members(&format!("initial-cluster = [\"{items}\"]")).unwrap().eq(expected));
    let error = members(&format!("initial-cluster = [\"{list}\"]")).unwrap_err().to_string();
    assert!(error.contains("an item of its own"), "{error}");
}

#[test]
fn settings_files_may_have_any_common_encoding() {
    let text = "name = \"ä\"\r\ndata = \"/d\"\r\ninsecure = true";
    let marked = format!("\u{feff}{text}");
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for form in [text.as_bytes(), marked.as_bytes(), &utf16] {
        let file = file("");
        std::fs::write(file.path(), form).unwrap();
        let flags = Flags { file: Some(file.path().display().to_string()), ..Flags::default() };
        let shown = Settings::merge(&flags, &none).print();
        assert!(shown.contains("name = \"ä\""), "{shown}");
    }
}

#[test]
fn an_unreadable_file_is_the_only_reported_problem() {
    for text in ["name = ", "M\u{0}", "a = 1\na = 2"] {
        let file = file(text);
        let flags = Flags { file: Some(file.path().display().to_string()), ..Flags::default() };
        let lines = Config::check(&Settings::merge(&flags, &none)).unwrap_err().0;
        assert_eq!(lines.len(), 1, "{lines:#?}");
    }
    let lines = check(&[
        ("data", "/d"),
        ("insecure", "true"),
        ("name", "a"),
        ("initial-cluster", "a=h:1"),
        ("initial-cluster", "b=h:2"),
        ("bootstrap-token-file", "/missing"),
    ]);
    let lines = lines.unwrap_err().0;
    assert_eq!(lines.len(), 1, "{lines:#?}");
}

#[test]
fn data_keys_are_independent_of_the_file_encoding() {
    use std::os::unix::fs::PermissionsExt as _;

    let with = |content: &[u8]| {
        let file = file("");
        std::fs::write(file.path(), content).unwrap();
        let path = file.path().display().to_string();
        let config = check(&[("data", "/d"), ("insecure", "true"), ("data-key-file", &path)]);
        config.map_err(|error| error.to_string())
    };
    let text = "0123456789abcdef0123456789abcdef";
    let key = DataKey::from_text(text).unwrap();
    let sealed = key.encrypt_deterministic("p", "hush").unwrap();
    let marked = format!("\u{feff}{text}\r\n");
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for form in [text.as_bytes(), marked.as_bytes(), &utf16, format!(" {text}\n\n").as_bytes()] {
        let config = with(form).unwrap();
        assert_eq!(config.data_key.unwrap().encrypt_deterministic("p", "hush").unwrap(), sealed);
        assert_eq!(config.warnings, [""; 0]);
    }
    for (form, reason) in [
        ([0xf7; 32].as_slice(), "openssl rand -hex 32"),
        (&[0; 64], "is not text"),
        (b"short", "fewer than 32 bytes"),
    ] {
        let error = with(form).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    let notices = with(format!("\"{text}\"").as_bytes()).unwrap().warnings;
    assert!(notices[0].contains("quotes"), "{notices:?}");

    let file = file(text);
    std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(0o644)).unwrap();
    let path = file.path().display().to_string();
    let config = check(&[("data", "/d"), ("insecure", "true"), ("data-key-file", &path)]).unwrap();
    assert!(config.warnings[0].contains("every user of this machine"), "{:?}", config.warnings);
}

#[test]
fn previous_data_keys_only_decrypt() {
    let texts = ["a", "b", "c"].map(|text| text.repeat(32));
    let files = texts.each_ref().map(|text| file(text));
    let paths = files.each_ref().map(|file| file.path().display().to_string());
    let base = [("data", "/d"), ("insecure", "true")];
    let previous = [("previous-data-key-file", &*paths[1]), ("previous-data-key-file", &*paths[2])];
    let given = [&base[..], &[("data-key-file", &*paths[0])], &previous].concat();
    let key = check(&given).unwrap().data_key.unwrap();
    let sealed = texts
        .map(|it| DataKey::from_text(&it).unwrap().encrypt_deterministic("p", "hush").unwrap());
    assert_eq!(key.encrypt_deterministic("p", "hush").unwrap(), sealed[0]);
    assert!(sealed.iter().all(|sealed| key.decrypt("p", sealed).unwrap() == "hush"));

    let error = check(&[&base[..], &previous].concat()).unwrap_err().to_string();
    assert!(error.contains("needs a data-key-file"), "{error}");
    let missing = [&given[..], &[("previous-data-key-file", "/missing")]].concat();
    let error = check(&missing).unwrap_err().to_string();
    assert!(error.contains("previous-data-key-file = \"/missing\""), "{error}");
}

#[test]
fn an_incomplete_certificate_is_one_problem() {
    let lines = check(&[("data", "/d"), ("tls-cert", "c"), ("localhost-issuer", "nonsense")]);
    let lines = lines.unwrap_err().0;
    assert_eq!(lines.len(), 2, "{lines:#?}");
    let error = check(&[("data", "/d"), ("grpc-listen", "localhost:1")]).unwrap_err().to_string();
    assert!(error.contains("such as 127.0.0.1:31650"), "{error}");
}

#[test]
fn keys_given_instead_of_files_are_not_printed() {
    let pem = "-----BEGIN PRIVATE KEY-----\nhush\n-----END PRIVATE KEY-----\n";
    let key = "hush0123456789abcdef0123456789abcdef";
    let flags = Flags::from_pairs([
        ("data", "/d"),
        ("insecure", "true"),
        ("tls-cert", "c"),
        ("tls-key", pem),
        ("data-key-file", key),
        ("bootstrap-token-file", key),
    ]);
    let settings = Settings::merge(&flags, &none);
    let lines = Config::check(&settings).unwrap_err().0;
    assert_eq!(lines.len(), 3, "{lines:#?}");
    assert!(lines.iter().all(|line| line.contains("not its content")), "{lines:#?}");
    assert!(!lines.concat().contains("hush") && !settings.print().contains("hush"));
}

#[test]
fn the_restore_reads_from_the_destination_of_backups_by_default() {
    let restore = |more: &[(&str, &str)]| {
        let config = check(&[&[("data", "/d"), ("insecure", "true")], more].concat()).unwrap();
        (config.restore, config.restore_from.map(|it| it.to_string()))
    };
    assert_eq!(restore(&[("backup-to", "/b")]), (None, Some("/b".to_owned())));
    assert_eq!(restore(&[("restore", "none")]), (Some(RestoreChoice::Nothing), None));
    assert_eq!(
        restore(&[("restore", "Latest\n"), ("restore-from", "/r"), ("backup-to", "/b")]),
        (Some(RestoreChoice::Latest), Some("/r".to_owned()))
    );
}

#[test]
fn the_shared_address_needs_its_own_certificate_for_other_hosts() {
    let shared = |more: &[(&str, &str)]| {
        let checked = check(&[&[("data", "/d"), ("grpc-listen", "127.0.0.1:1")], more].concat());
        checked.map(|config| config.shared_tls.is_some()).map_err(|error| error.to_string())
    };
    let (open, cert, key) =
        (("shared-listen", "0.0.0.0:2"), ("shared-tls-cert", "c"), ("shared-tls-key", "k"));
    assert_eq!(shared(&[("shared-listen", "127.0.0.1:2")]), Ok(false));
    assert_eq!(shared(&[open, cert, key]), Ok(true));
    assert!(shared(&[open]).unwrap_err().contains("set --shared-tls-cert and --shared-tls-key"));
    assert!(shared(&[open, cert]).unwrap_err().contains("together with --shared-tls-key"));
    assert!(shared(&[cert, key]).unwrap_err().contains("without --shared-listen"));
}

#[test]
fn a_destination_is_enough_for_backups() {
    let backups = |more: &[(&str, &str)]| {
        check(&[&[("data", "/d"), ("insecure", "true")], more].concat()).unwrap().backups
    };
    assert!(backups(&[]).is_none());
    let options = backups(&[("backup-to", "/b")]).unwrap();
    assert_eq!(options.schedule.to_string(), "@hourly");
    let retention = options.retention;
    assert_eq!((retention.keep, retention.daily, retention.weekly), (48, 14, 8));
}
