use expect_test::expect;

use super::*;
use crate::client::config::context;

struct Home {
    folder: tempfile::TempDir,
    environment: Environment,
}

impl Home {
    fn with(text: &str) -> Home {
        let home = Home::empty();
        fs::create_dir(home.folder.path().join(".pachyderm")).unwrap();
        fs::write(home.path(), text).unwrap();
        home
    }

    fn empty() -> Home {
        let folder = tempfile::tempdir().unwrap();
        let home = Some(folder.path().to_owned());
        Home { folder, environment: Environment { home, ..Environment::default() } }
    }

    fn path(&self) -> PathBuf {
        self.folder.path().join(".pachyderm/config.json")
    }

    fn load(&self) -> ConfigFile {
        ConfigFile::load(&self.environment).unwrap()
    }

    fn text(&self) -> String {
        fs::read_to_string(self.path()).unwrap()
    }
}

const FILE: &str = r#"{
  "user_id": "e0afa0450b2fbb5d845455f712d7800b",
  "colour": "\u003cblue\u003e",
  "v2": {
    "active_context": "pach-1",
    "active_enterprise_context": "ent",
    "contexts": {
      "default": {},
      "ent": {
        "source": 3,
        "pachd_address": "grpc://127.0.0.1:31650",
        "session_token": null,
        "shape": [
          1,
          2.5
        ],
        "cluster_deployment_id": "dep-1",
        "enterprise_server": true
      },
      "pach-1": {
        "pachd_address": "grpcs://pach:30650"
      }
    },
    "metrics": true,
    "size": {}
  }
}
"#;

#[test]
fn an_unchanged_file_keeps_its_bytes() {
    let home = Home::with(FILE);
    let mut file = home.load();
    assert_eq!(file.text(), FILE);
    let context = file.context("ent").unwrap();
    file.set_context("ent", &context);
    file.set_active_context("pach-1");
    file.set_metrics(true);
    file.save().unwrap();
    assert_eq!(home.text(), FILE);
}

#[test]
fn a_change_preserves_all_other_lines() {
    let home = Home::with(FILE);
    let mut file = home.load();
    let mut context = file.context("ent").unwrap();
    context.session_token = "secret".to_owned();
    context.server_cas = "Q0E=".to_owned();
    context.enterprise_server = false;
    file.set_context("ent", &context);
    file.save().unwrap();
    let expected = FILE
        .replace(
            "\"session_token\": null",
            "\"server_cas\": \"Q0E=\",\n        \"session_token\": \"secret\"",
        )
        .replace("\"dep-1\",\n        \"enterprise_server\": true", "\"dep-1\"");
    // The key that was there keeps its place; the new one goes before the first later one.
    assert_eq!(home.text(), expected);
}

#[test]
fn contexts_are_inserted_in_order_and_removed_completely() {
    let home = Home::with(FILE);
    let mut file = home.load();
    let context = Context { source: 3, project: "p".to_owned(), ..Context::default() };
    file.set_context("middle", &context);
    assert_eq!(file.context_names(), ["default", "ent", "middle", "pach-1"]);
    assert!(file.text().find("\"middle\"").unwrap() < file.text().find("\"pach-1\": {").unwrap());
    file.remove_context("middle");
    assert_eq!(file.text(), FILE);
}

#[test]
fn a_missing_file_is_read_as_pachctls_initial_config() {
    let home = Home::empty();
    let mut file = home.load();
    assert!(!home.path().exists());
    file.save().unwrap();
    expect![[r#"
        {
          "v2": {
            "active_context": "default",
            "contexts": {
              "default": {}
            },
            "metrics": true
          }
        }
    "#]]
    .assert_eq(&home.text());
}

#[cfg(unix)]
#[test]
fn only_the_owner_can_read_a_written_file() {
    use std::os::unix::fs::PermissionsExt;
    let home = Home::with("{}");
    home.load().save().unwrap();
    assert_eq!(fs::metadata(home.path()).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn version_1_is_migrated() {
    let home =
        Home::with(r#"{"user_id": "u", "v1": {"pachd_address": "h", "session_token": "t"}}"#);
    let mut file = home.load();
    file.save().unwrap();
    expect![[r#"
        {
          "user_id": "u",
          "v2": {
            "active_context": "default",
            "contexts": {
              "default": {
                "source": 1,
                "pachd_address": "grpc://h:30650",
                "session_token": "t"
              }
            },
            "metrics": true
          }
        }
    "#]]
    .assert_eq(&home.text());
}

#[test]
fn other_spellings_are_converted() {
    let home = Home::with(
        r#"{"v2": {"activeContext": "a", "contexts": {"a":
            {"source": "IMPORTED", "pachdAddress": "https://h", "portForwarders": {"pachd": "1"}}}}}"#,
    );
    let file = home.load();
    let chosen = file.select(ContextKind::Enterprise, &home.environment).unwrap();
    assert_eq!(chosen.name, "a");
    assert_eq!(chosen.context.source, IMPORTED_SOURCE);
    assert_eq!(chosen.context.pachd_address, "grpcs://h:30650");
    assert_eq!(chosen.context.port_forwarders.get("pachd"), Some(&1));
    assert!(file.text().contains("\"pachd_address\": \"grpcs://h:30650\""));
}

const IMPORTED_SOURCE: u64 = context::IMPORTED;

#[test]
fn variables_take_precedence_over_the_file() {
    let home = Home::with(FILE);
    let file = home.load();
    let choose = |which, environment: &Environment| {
        file.select(which, environment).map(|named| named.name).map_err(|error| error.to_string())
    };
    let mut environment = home.environment;
    assert_eq!(choose(ContextKind::Active, &environment).unwrap(), "pach-1");
    assert_eq!(choose(ContextKind::Enterprise, &environment).unwrap(), "ent");
    environment.pach_context = Some("default".to_owned());
    assert_eq!(choose(ContextKind::Active, &environment).unwrap(), "default");
    assert_eq!(choose(ContextKind::Enterprise, &environment).unwrap(), "ent");
    environment.pach_enterprise_context = Some("nope".to_owned());
    assert_eq!(
        choose(ContextKind::Enterprise, &environment).unwrap_err(),
        "pachctl config error: `PACH_ENTERPRISE_CONTEXT` refers to a context (\"nope\") that does not exist"
    );
}

#[test]
fn missing_active_contexts_are_errors_with_a_remedy() {
    let home = Home::with(
        r#"{"v2": {"active_context": "zz", "active_enterprise_context": "yy", "contexts": {}}}"#,
    );
    let file = home.load();
    expect![[r#"
        pachctl config error: pachctl's active context is "zz", but no context named "zz" has been configured.

        You can fix your config by setting the active context like so: muster config set active-context <context>"#]]
    .assert_eq(&file.select(ContextKind::Active, &home.environment).unwrap_err().to_string());
    expect![[r#"
        pachctl config error: pachctl's active enterprise context is "yy", but no context named "yy" has been configured.

        You can fix your config by setting the active context like so: muster config set active-enterprise-context <context>"#]]
    .assert_eq(&file.select(ContextKind::Enterprise, &home.environment).unwrap_err().to_string());
}

#[test]
fn invalid_configs_are_rejected_with_their_path() {
    for text in ["[]", "{", "{\"v2\": {\"contexts\": {\"a\": {\"pachd_address\": 5}}}}"] {
        let home = Home::with(text);
        let error = ConfigFile::load(&home.environment).unwrap_err().to_string();
        assert!(error.starts_with("could not parse config json at \""), "{error}");
    }
}

#[test]
fn parse_errors_do_not_contain_tokens() {
    for text in [
        "v2:\n  contexts:\n    a: {session_token: hush\n  metrics: true\n",
        "{\"v2\": {\"contexts\": {\"a\": {\"session_token\": hush}}}",
        "{\"v2\": {\"contexts\": {\"a\": {\"session_token\": 4711}}}}",
    ] {
        let home = Home::with(text);
        let error = ConfigFile::load(&home.environment).unwrap_err().to_string();
        assert!(!error.contains("hush") && !error.contains("4711"), "{error}");
    }
}

#[test]
fn an_explicit_file_needs_its_folder() {
    let home = Home::empty();
    let path = home.folder.path().join("no/config.json");
    let environment = Environment { pach_config: Some(path), ..home.environment };
    let error = ConfigFile::load(&environment).unwrap().save().unwrap_err().to_string();
    assert!(error.contains("could not stat parent directory"), "{error}");
}

#[test]
fn yaml_is_read_and_converted_to_json() {
    let home = Home::with(
        "user_id: e0afa0450b2fbb5d845455f712d7800b\n\
         v2:\n\
         \x20 activeContext: pach-1   # a comment\n\
         \x20 contexts:\n\
         \x20   pach-1: {pachd_address: 127.0.0.1:31650, source: IMPORTED, project: null}\n\
         \x20   '2': {}\n\
         \x20 metrics: true\n",
    );
    let mut file = home.load();
    let named = file.select(ContextKind::Active, &home.environment).unwrap();
    assert_eq!(named.context.pachd_address, "grpc://127.0.0.1:31650");
    assert_eq!(named.context.source, 3);
    assert_eq!(file.context_names(), ["2", "pach-1"]);
    assert!(file.metrics());
    file.save().unwrap();
    let stored = home.text();
    assert!(stored.starts_with("{\n  \"user_id\""), "{stored}");
}

#[test]
fn texts_in_yaml_may_look_like_numbers() {
    let home = Home::with(
        "v2: {active_context: 1.10, metrics: yes, contexts: {1.10: \
         {session_token: 12e4567, project: no, namespace: 007, source: 3}}}",
    );
    let file = home.load();
    let context = file.select(ContextKind::Active, &home.environment).unwrap().context;
    let texts = [&context.session_token, &context.project, &context.namespace];
    assert_eq!((texts.map(String::as_str), context.source), (["12e4567", "no", "007"], 3));
    assert!(file.metrics());
}

#[test]
fn invalid_yaml_is_rejected() {
    let home = Home::with("v2:\n  - a\n b: [\n");
    let error = ConfigFile::load(&home.environment).unwrap_err().to_string();
    assert!(error.contains("could not parse config json at"), "{error}");
    assert!(error.contains("yaml: "), "{error}");
}
