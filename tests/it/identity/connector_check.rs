//! `muster connector check`, with OpenLDAP and with Muster itself as the other provider.

use expect_test::expect;
use rcgen::{CertificateParams, date_time_ymd};
use serde_json::{Value, json};

use super::ldap_connector::connector;
use crate::support::auth::{root_cli, start_setup_with_auth, wait_audit_line};
use crate::support::cli::{Cli, CommandOutput};
use crate::support::identity_admin::setup_with_data_key;
use crate::support::ldap_server::{LdapServer, local_certificate};
use crate::support::mock_oidc_provider::{CLIENT_CREDENTIALS, MockOidcProvider};
use crate::support::ports;
use crate::support::provider::{authorization_query, create_connector, sign_in_as, start_provider};
use crate::support::replicas::Replicas;

fn document(kind: &str, config: &Value) -> String {
    json!({"id": "corp", "name": "Company", "type": kind, "config": config}).to_string()
}

fn check(cli: &Cli, kind: &str, config: &Value) -> CommandOutput {
    cli.run_with(&["connector", "check", "--config", "-"], &document(kind, config))
}

#[track_caller]
fn assert_fails(output: &CommandOutput, step: &str, cause: &str) {
    let text = format!("{}{}", output.out, output.err);
    assert_eq!(output.code, 1, "{text}");
    let last = output.out.lines().last().unwrap_or_default();
    assert!(last.starts_with(&format!("failed  {step}")), "{text}");
    assert!(output.err.contains(cause), "{text}");
    assert!(!text.contains("reader's secret"), "{text}");
}

#[tokio::test]
async fn each_mistake_of_an_ldap_connector_is_named() {
    let Some(directory) = LdapServer::start() else { return };
    let (_folder, setup) = setup_with_data_key();
    let replicas = start_setup_with_auth(1, setup).await;
    let cli = root_cli(&replicas, 0);
    let users = |more: Value| json!({"userSearch": more});
    let groups = |more: Value| json!({"groupSearch": more});
    let matcher = |user: &str, group: &str| {
        groups(json!({"userMatchers": [{"userAttr": user, "groupAttr": group}]}))
    };
    for (mistake, step, cause) in [
        (json!({"host": format!("127.0.0.1:{}", ports::free())}), "connect", "connection failed"),
        (directory.without_tls(), "connect", "the TLS handshake failed"),
        (json!({"rootCAData": ""}), "connect", "set rootCAData"),
        (json!({"bindPW": "wrong"}), "bind", "bindDN or bindPW is wrong"),
        (users(json!({"baseDN": "ou=none,dc=example"})), "search users", "unknown baseDN"),
        (users(json!({"filter": "(cn=none)"})), "search users", "matches (&(cn=none)(|(uid=*)))"),
        (users(json!({"username": ["uid", "title"]})), "search users", "(title=*)"),
        (users(json!({"emailAttr": "email"})), "search users", "attribute email (emailAttr)"),
        (users(json!({"idAttr": "objectGUID"})), "search users", "objectGUID (idAttr)"),
        (matcher("tokenGroups", "objectSid"), "search users", "cannot read the user's tokenGroups"),
        (json!({"bindDN": "", "bindPW": ""}), "search users", "set a bindDN"),
        (matcher("title", "member"), "search users", "title (userAttr)"),
        (groups(json!({"baseDN": "ou=none,dc=example"})), "search groups", "unknown baseDN"),
        (matcher("DN", "uniqueMember"), "search groups", "no readable entry"),
        (groups(json!({"nameAttr": "title"})), "search groups", "title (nameAttr)"),
    ] {
        assert_fails(&check(&cli, "ldap", &directory.connector_config(&mistake)), step, cause);
    }
    let mut start_tls = directory.without_tls();
    start_tls["startTLS"] = json!(true);
    let suffix = users(json!({"emailAttr": "none", "emailSuffix": "example.org"}));
    for correct in [start_tls, suffix, matcher("DN", "member:2.5.13.1:"), matcher("memberOf", "DN")]
    {
        let output = check(&cli, "ldap", &directory.connector_config(&correct));
        assert_eq!(output.code, 0, "{}", output.err);
    }
    let no_match = document("ldap", &directory.connector_config(&matcher("uid", "member")));
    let found = cli.ok_with(&["connector", "check", "--config=-", "--user=ann"], &no_match);
    assert!(found.ends_with("groups  none\n"), "{found}");
    assert_eq!(cli.ok(&["idp", "list-connector"]), "", "nothing is stored");
}

#[tokio::test]
async fn each_tls_problem_of_an_ldap_server_is_named() {
    let named = |names: &[&str]| {
        CertificateParams::new(names.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap()
    };
    let mut expired = local_certificate();
    expired.not_after = date_time_ymd(2020, 1, 1);
    let only_cbc = "TLSCipherSuite NORMAL:-VERS-TLS1.3:-CIPHER-ALL:+AES-128-CBC";
    for (certificate, settings, cause) in [
        (named(&[]), "", "it has no subject alternative name"),
        (named(&["other.example"]), "", "set host to one of its subject alternative names"),
        (expired, "", "it has expired: renew it"),
        (local_certificate(), only_cbc, "cipher suite"),
    ] {
        let Some(directory) = LdapServer::start_with(&certificate, settings) else { return };
        let mut start_tls = directory.without_tls();
        start_tls["startTLS"] = json!(true);
        for more in [json!({}), start_tls] {
            let report = connector(&directory.connector_config(&more)).check(None, None).await;
            let error = report.steps[0].error.as_ref().unwrap().to_string();
            assert!(error.contains(cause) && !error.contains("rootCAData"), "{error}");
        }
    }
}

#[tokio::test]
async fn repeated_checks_are_cheap_and_report_servers_and_certificates() {
    let mut certificate = local_certificate();
    certificate.not_after = date_time_ymd(2100, 1, 1);
    let Some(directory) = LdapServer::start_with(&certificate, "") else { return };
    let down = format!("127.0.0.1:{}", ports::free());
    let working = directory.connector_config(&json!({}))["host"].as_str().unwrap().to_owned();
    let probed = connector(&directory.connector_config(&json!({"host": [down, working]})));
    for last_step in
        ["search groups in ou=groups,dc=example", "read a user in ou=people,dc=example"]
    {
        let report = probed.check(None, None).await;
        assert!(report.steps.iter().all(|step| step.error.is_none()), "{report:?}");
        assert_eq!(report.steps[0].action, format!("connect to {working}"));
        assert_eq!(report.steps.last().unwrap().action, last_step);
        assert_eq!(report.certificate_expires_at, Some(4_102_444_800));
        let [server, twins] = report.warnings.as_slice() else { panic!("{report:?}") };
        assert!(server.starts_with(&format!("the server {down} does not work")), "{server}");
        assert!(twins.contains("twin@example.com"), "{twins}");
    }
    let unverified = connector(&directory.connector_config(&json!({"insecureSkipVerify": true})));
    assert_eq!(unverified.check(None, None).await.certificate_expires_at, None);
    drop(directory);
    assert!(probed.check(None, None).await.steps[0].error.is_some());
}

#[tokio::test]
async fn a_user_is_shown_as_a_login_would_find_it() {
    let Some(directory) = LdapServer::start() else { return };
    let (_folder, setup) = setup_with_data_key();
    let replicas = start_setup_with_auth(1, setup).await;
    let cli = root_cli(&replicas, 0);
    let config =
        directory.connector_config(&json!({"groupPrefix": "corp:", "allowedGroups": ["inner"]}));
    cli.ok_with(&["idp", "create-connector"], &document("ldap", &config));
    let find = |user: &str| cli.run(&["connector", "check", "corp", "--user", user]);

    let ann = find("ann");
    assert_eq!(ann.code, 0, "{}", ann.err);
    expect![[r"
        ok      connect to HOST
        ok      bind as cn=reader,dc=example
        ok      find the user ann in ou=people,dc=example
        ok      apply the restrictions
        email   ann@example.com
        group   corp:inner
    "]]
    .assert_eq(&ann.out.replace(config["host"].as_str().unwrap(), "HOST"));
    assert_fails(&find("busy"), "apply the restrictions", "none of the allowedGroups");
    assert_fails(&find("silent"), "find the user", "the user's entry has no mail");
    directory.set_attribute("locked", "pwdAccountLockedTime", "000001010000Z");
    assert_fails(&find("locked"), "find the user", "the account is locked");
    for unknown in ["nobody", "*", "x)(uid=ann", "x\nok\u{1b}[2J"] {
        let output = find(unknown);
        assert_fails(&output, "find the user", "no entry has this login name");
        assert!(!output.out.contains('\u{1b}'), "{}", output.out);
    }
    assert!(cli.fails(&["connector", "check", "other"]).contains("ID does not exist"));
    assert!(find("").err.contains("a value is required"), "{}", find("").err);
    let misspelled = "{id: corp, confg: {bindPW: wrong}}";
    let output = cli.run_with(&["connector", "check", "--config=-"], misspelled);
    assert!(output.err.contains("unknown settings: confg"), "{}", output.err);
    wait_audit_line(&replicas, &["CheckConnector", "connector:corp user:ann"]);
}

#[tokio::test]
async fn ambiguous_names_are_warnings() {
    let Some(directory) = LdapServer::start() else { return };
    directory.apply_ldif(
        "dn: ou=branch,ou=groups,dc=example\nobjectClass: organizationalUnit\nou: branch\n\n\
         dn: cn=top,ou=branch,ou=groups,dc=example\nobjectClass: groupOfNames\ncn: top\n\
         member: employeeNumber=ann,ou=people,dc=example\n\n",
    );
    let replicas = start_provider(1).await;
    let cli = root_cli(&replicas, 0);
    let warnings = |more: Value| {
        let mut config = directory.connector_config(&more);
        config["allowedEmailDomains"] = json!(["example.com"]);
        config["groupPrefix"] = json!("corp:");
        let output = check(&cli, "ldap", &config);
        assert_eq!(output.code, 0, "{output:?}");
        output.err.replace("Using enterprise context: test\n", "")
    };
    expect![[r#"
        warning: connector corp: 2 users are the same principal "twin@example.com", such as "employeeNumber=twin1,ou=people,dc=example" and "employeeNumber=twin2,ou=people,dc=example": set userSearch.emailAttr to a unique attribute, such as userPrincipalName
        warning: connector corp: 2 groups are the same principal "top", such as "cn=top,ou=groups,dc=example" and "cn=top,ou=branch,ou=groups,dc=example": set groupSearch.nameAttr to a unique attribute, such as sAMAccountName, or restrict the search
    "#]].assert_eq(&warnings(json!({})));
    let suffix = |name: &str| json!({"emailSuffix": "example.com", "nameAttr": name});
    expect![[r#"
        warning: connector corp: userSearch.emailSuffix is added to nameAttr, so users with the same name are one principal: set nameAttr to the login name, or use emailAttr instead
        warning: connector corp: 2 users are the same principal "A Twin@example.com", such as "employeeNumber=twin1,ou=people,dc=example" and "employeeNumber=twin2,ou=people,dc=example": with emailSuffix, set userSearch.nameAttr to the login name
    "#]]
        .assert_eq(&warnings(json!({"userSearch": suffix("cn"), "groupsFilter": "^inner$"})));
    let unique = json!({"userSearch": suffix("UID"), "groupSearch": {"scope": "one"}});
    assert_eq!(warnings(unique), "");

    let config = directory.connector_config(&json!({}));
    create_connector(&replicas.client(0), "ldap", "ldap", &config.to_string()).await;
    let query = authorization_query("app", "openid groups", &[("connector_id", "ldap")]);
    assert_eq!(sign_in_as(&replicas, &query, ("ann", "ann's secret")).await.status, 303);
    replicas.wait_log_line(0, &["connector: 2 groups are the same principal", "ou=branch"]);
    replicas.wait_log_line(0, &["connector: 2 users are the same principal", "twin@example.com"]);
}

#[tokio::test]
async fn each_mistake_of_an_oidc_connector_is_named() {
    let (_folder, setup) = setup_with_data_key();
    let replicas = start_setup_with_auth(1, setup).await;
    let cli = root_cli(&replicas, 0);
    let issuer = format!("http://127.0.0.1:{}/dex", replicas.replica(0).identity);
    let with = |more: Value| {
        let mut config = json!({"issuer": issuer, "clientID": "app", "clientSecret": "right"});
        config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        check(&cli, "oidc", &config)
    };
    assert_fails(&with(json!({})), "determine", "run muster idp set-config");
    cli.ok_with(&["idp", "set-config"], &format!("issuer: {issuer}"));
    let client = json!({"id": "app", "name": "App", "secret": "right", "redirect_uris": [format!("{issuer}/callback")]});
    cli.ok_with(&["idp", "create-client"], &client.to_string());

    let correct = with(json!({}));
    assert_eq!(correct.code, 0, "{}", correct.err);
    expect![[r"
        ok      use the redirect URI ISSUER/callback
        ok      read the discovery document and the keys of the issuer
        ok      send a token request as app
    "]]
    .assert_eq(&correct.out.replace(&issuer, "ISSUER"));
    let unreachable = format!("http://127.0.0.1:{}", ports::free());
    for (mistake, step, cause) in [
        (json!({"redirectURI": format!("{issuer}/other")}), "determine", "but must be"),
        (json!({"issuer": format!("{issuer}/")}), "read", "names another issuer"),
        (json!({"issuer": unreachable}), "read", "request failed"),
        (json!({"clientID": "other"}), "send", "clientID or clientSecret is wrong"),
        (json!({"clientSecret": "wrong"}), "send", "clientID or clientSecret is wrong"),
    ] {
        assert_fails(&with(mistake), step, cause);
    }
    let config = document("oidc", &json!({"issuer": issuer, "clientID": "app"}));
    let output = cli.run_with(&["connector", "check", "--config=-", "--user=ann"], &config);
    assert!(
        output.err.contains("only ldap and atlassian-crowd connectors can search a user"),
        "{}",
        output.err
    );
}

#[tokio::test]
async fn a_provider_without_usable_endpoints_fails_the_check() {
    let (_folder, setup) = setup_with_data_key();
    let replicas = start_setup_with_auth(1, setup).await;
    let cli = root_cli(&replicas, 0);
    cli.ok_with(&["idp", "set-config"], "issuer: https://muster.example/");
    let provider = MockOidcProvider::start();
    let (id, secret) = CLIENT_CREDENTIALS;
    let config = json!({"issuer": provider.issuer, "clientID": id, "clientSecret": secret});
    assert_eq!(check(&cli, "oidc", &config).code, 0);

    // The mock's userinfo endpoint returns any document, with the status 200.
    for (endpoint, response, step, cause) in [
        ("jwks_uri", json!({"keys": []}), "read", "no supported signing key"),
        ("token_endpoint", json!("<html>"), "send", "unexpected response of the token endpoint"),
        ("token_endpoint", json!({"access_token": "a"}), "send", "accepted an invalid"),
    ] {
        provider.update(|state| {
            state.discovery_fields = json!({endpoint: format!("{}/info", provider.issuer)});
            state.userinfo = response;
        });
        assert_fails(&check(&cli, "oidc", &config), step, cause);
    }
}

#[test]
fn before_auth_is_active_the_next_command_is_named() {
    let replicas = Replicas::start(1);
    let cli = Cli::connected(&replicas.pachd_address(0));
    for command in [&["connector", "check", "corp"][..], &["idp", "rotate-key"]] {
        let error = cli.fails(command);
        assert!(error.contains("run muster auth activate"), "{error}");
    }
}
