//! The LDAP connector with an OpenLDAP server and with mocks.

use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::Arc;

use muster_base::net::client_tls::TrustedRoots;
use muster_base::runtime::clock::SystemClock;
use muster_identity::connectors::{
    Connector, ConnectorConfigError, ConnectorError, ConnectorIdentity, ConnectorOptions,
    LoginRequirements,
};
use serde_json::{Value, json};

use crate::support::ldap_server::LdapServer;
use crate::support::{ports, wait};

const GROUPS: LoginRequirements =
    LoginRequirements { groups: true, offline_access: false, reauthenticate: false, max_age: None };

fn try_connector(config: &Value) -> Result<Connector, ConnectorConfigError> {
    let options = ConnectorOptions {
        allow_mocks: false,
        roots: TrustedRoots::load(&[]).unwrap(),
        clock: Arc::new(SystemClock),
    };
    Connector::new("ldap", config, &options)
}

pub(super) fn connector(config: &Value) -> Connector {
    try_connector(config).unwrap()
}

pub(super) async fn check_password(
    config: &Value,
    login: &str,
    password: &str,
) -> Result<Option<ConnectorIdentity>, ConnectorError> {
    connector(config).check_password(login, password, GROUPS).await
}

#[tokio::test]
async fn a_shared_address_signs_nobody_in_and_a_missing_name_denies_nobody() {
    let Some(directory) = LdapServer::start() else { return };
    let config = directory.connector_config(&json!({"userSearch": {"nameAttr": "displayName"}}));
    let ann = check_password(&config, "ann", "ann's secret").await.unwrap().unwrap();
    assert_eq!(ann.username, "ann");

    let denied = check_password(&config, "twin1", "twin1's secret").await.unwrap_err();
    assert!(denied.to_string().contains("has the same e-mail address"), "{denied}");
    assert_eq!(connector(&config).shared_addresses().await.unwrap(), ["twin@example.com"]);

    directory.set_attribute("twin2", "mail", "second@example.com");
    assert!(check_password(&config, "twin1", "twin1's secret").await.unwrap().is_some());

    directory.set_attribute("twin2", "mail", "second@example.com\nmail: twin@example.com");
    assert!(check_password(&config, "twin1", "twin1's secret").await.is_err());
    assert_eq!(connector(&config).shared_addresses().await.unwrap(), ["twin@example.com"]);
}

#[tokio::test]
async fn passwords_are_checked_with_each_encryption() {
    let Some(directory) = LdapServer::start() else { return };
    let plain = directory.without_tls();
    let with = |key: &str| {
        let mut more = plain.clone();
        more[key] = json!(true);
        more
    };
    for more in [json!({}), with("startTLS"), with("insecureNoSSL")] {
        let config = directory.connector_config(&more);
        let ann = check_password(&config, "ann", "ann's secret").await.unwrap().unwrap();
        assert_eq!((ann.user_id.as_str(), ann.username.as_str()), ("ann", "Ann Example"));
        assert_eq!((ann.email.as_str(), ann.email_verified), ("ann@example.com", true));
        assert_eq!(ann.groups, ["inner"]);
    }
    for mut more in [json!({}), with("startTLS")] {
        more["rootCAData"] = json!("");
        let error = check_password(&directory.connector_config(&more), "ann", "ann's secret")
            .await
            .unwrap_err();
        assert!(matches!(error, ConnectorError::InvalidConfig(_)), "untrusted CA: {error}");
        more["insecureSkipVerify"] = json!(true);
        let found = check_password(&directory.connector_config(&more), "ann", "ann's secret")
            .await
            .unwrap();
        assert!(found.is_some());
    }
}

#[tokio::test]
async fn wrong_names_and_passwords_are_rejected() {
    let Some(directory) = LdapServer::start() else { return };
    let config = directory.connector_config(&json!({}));
    let found = |login: &'static str, password: &'static str| {
        let config = config.clone();
        async move { check_password(&config, login, password).await.unwrap().map(|it| it.email) }
    };
    assert_eq!(found("odd (name)*\\, zoë", "odd's secret").await.unwrap(), "odd@example.com");
    for (login, password) in [
        ("ann", "wrong"),
        ("ann", ""),
        ("", "ann's secret"),
        ("ann\0", "ann's secret"),
        ("nobody", "ann's secret"),
        ("*", "ann's secret"),
        ("an*", "ann's secret"),
        ("x)(uid=ann", "ann's secret"),
        ("x)(|(uid=ann", "ann's secret"),
        ("\\61nn", "ann's secret"),
    ] {
        assert_eq!(found(login, password).await, None, "{login:?} {password:?}");
    }
    for _ in 0..3 {
        assert_eq!(found("locked", "wrong").await, None);
    }
    assert_eq!(found("locked", "locked's secret").await, None, "the account is locked");
}

#[tokio::test]
async fn groups_are_found_directly_and_recursively() {
    let Some(directory) = LdapServer::start() else { return };
    let groups = |more: Value, login: &'static str| {
        let config = directory.connector_config(&json!({"groupSearch": more}));
        async move {
            let password = format!("{login}'s secret");
            check_password(&config, login, &password).await.unwrap().unwrap().groups
        }
    };
    assert_eq!(groups(json!({}), "busy").await.len(), 150, "more than one page");
    let by = |user: &str, group: &str, parent: &str| json!({"userAttr": user, "groupAttr": group, "recursionGroupAttr": parent});
    let nested =
        json!({"userMatchers": [by("DN", "member", "member"), by("UID", "memberUid", "")]});
    assert_eq!(groups(nested, "ann").await, ["inner", "outer", "top", "unix"]);
    for attribute in ["entryDN", "DN"] {
        let listed_by_the_user = json!({"userMatchers": [by("memberOf", attribute, "")]});
        assert_eq!(groups(listed_by_the_user, "ann").await, ["inner"]);
    }
    let deprecated = json!({"userMatchers": null, "userAttr": "uid", "groupAttr": "memberUid"});
    assert_eq!(groups(deprecated, "ann").await, ["unix"]);
    let filtered = json!({"filter": "(objectClass=posixGroup)"});
    assert_eq!(groups(filtered, "ann").await.len(), 0);

    // Groups are searched only if the login needs them.
    let connector = connector(&directory.connector_config(&json!({})));
    let found = connector.check_password("ann", "ann's secret", LoginRequirements::default()).await;
    assert_eq!(found.unwrap().unwrap().groups.len(), 0);
}

#[tokio::test]
async fn the_limit_on_groups_counts_those_that_the_user_gets() {
    let Some(directory) = LdapServer::start() else { return };
    let mut ldif = String::new();
    for number in 0..1001 {
        write!(
            ldif,
            "dn: cn=p{number},ou=groups,dc=example\nobjectClass: posixGroup\ngidNumber: 8\n\
             memberUid: busy\n\n"
        )
        .unwrap();
    }
    directory.apply_ldif(&ldif);
    let count = async |mut more: Value| {
        more["groupSearch"]["userMatchers"] =
            json!([{"userAttr": "uid", "groupAttr": "memberUid"}]);
        let busy =
            check_password(&directory.connector_config(&more), "busy", "busy's secret").await;
        busy.map(|busy| busy.unwrap().groups.len())
    };
    let error = count(json!({})).await.unwrap_err().to_string();
    assert!(error.contains("1001 groups") && error.contains("groupSearch.filter"), "{error}");
    assert_eq!(count(json!({"groupsFilter": "^p[^0]"})).await, Ok(1000));
    assert_eq!(count(json!({"allowedGroups": ["p1000"]})).await, Ok(1));
}

#[tokio::test]
async fn the_server_that_works_is_found_and_remembered() {
    let Some(directory) = LdapServer::start() else { return };
    // The operating system accepts connections, but nothing reads them.
    let hanging = TcpListener::bind("127.0.0.1:0").unwrap();
    hanging.set_nonblocking(true).unwrap();
    let new_connections = || hanging.incoming().take_while(Result::is_ok).count();
    let (silent, down) = (hanging.local_addr().unwrap(), format!("127.0.0.1:{}", ports::free()));
    let plain = directory.without_tls()["host"].clone();
    let encrypted = directory.connector_config(&json!({}))["host"].clone();
    for (working, is_plain) in [(plain, true), (encrypted, false)] {
        let more = json!({"host": [silent, down, silent, working], "insecureNoSSL": is_plain});
        let config = directory.connector_config(&more);
        let first = connector(&config);
        let ann = first.check_password("ann", "ann's secret", GROUPS).await.unwrap().unwrap();
        assert_eq!(new_connections(), 2);
        // On a busy machine, the working server may be so slow that the next one is tried.
        wait::until_ok("a refresh that uses only the working server", || async {
            first.refresh(ann.clone(), GROUPS).await.unwrap().unwrap();
            Some(new_connections()).filter(|count| *count == 0).ok_or("others were tried")
        })
        .await;
    }

    let working = directory.connector_config(&json!({}))["host"].clone();
    let with = |more: Value| directory.connector_config(&more);
    let wrong = with(json!({"host": [down, working, down], "bindPW": "wrong"}));
    let error = check_password(&wrong, "ann", "ann's secret").await.unwrap_err();
    assert!(error.to_string().contains("bindPW is wrong"), "{error}");
    let all_down =
        check_password(&with(json!({"host": [down, down]})), "ann", "ann's secret").await;
    assert!(matches!(all_down, Err(ConnectorError::Unavailable(_))), "{all_down:?}");

    // Three wrong passwords lock the account, so none may be sent to a second server.
    let twice = with(json!({"host": [working, working]}));
    for _ in 0..2 {
        assert_eq!(check_password(&twice, "ann", "wrong").await, Ok(None));
    }
    assert!(check_password(&twice, "ann", "ann's secret").await.unwrap().is_some());
}

#[test]
fn invalid_lists_of_servers_are_rejected() {
    for (host, reason) in [
        (json!([]), "no host supplied"),
        (json!(["a", ""]), "HOST or HOST:PORT"),
        (json!(["a", "ldaps://b"]), "HOST or HOST:PORT"),
        (json!(vec!["a"; 7]), "at most 6 servers"),
    ] {
        let config = json!({"host": host, "userSearch": {"baseDN": "dc=a", "username": "uid"}});
        let error = try_connector(&config).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test]
async fn only_the_correct_password_reveals_an_expiry() {
    let Some(directory) = LdapServer::start() else { return };
    let config = directory.connector_config(&json!({}));
    directory.set_attribute("busy", "shadowExpire", "18000");
    let busy = check_password(&config, "busy", "busy's secret").await;
    assert_eq!(busy, Err(ConnectorError::AccountExpired));
    directory.apply_ldif(
        "dn: cn=policy,dc=example\nchangetype: modify\nadd: pwdMaxAge\npwdMaxAge: 1\n\n",
    );
    directory.set_attribute("ann", "userPassword", "new");
    wait::until_ok("the password to expire", || async {
        let ann = check_password(&config, "ann", "new").await;
        if ann == Err(ConnectorError::PasswordExpired) { Ok(()) } else { Err(format!("{ann:?}")) }
    })
    .await;
    assert_eq!(check_password(&config, "ann", "wrong").await, Ok(None));
}

#[tokio::test]
async fn incomplete_entries_and_settings_are_reported() {
    let Some(directory) = LdapServer::start() else { return };
    let users = |more: Value| directory.connector_config(&json!({"userSearch": more}));
    let refused = |config: Value, login: &'static str| async move {
        let password = format!("{}'s secret", login.split('@').next().unwrap());
        check_password(&config, login, &password).await.unwrap_err().to_string()
    };
    let text = refused(users(json!({})), "silent").await;
    assert!(text.contains("the user's entry has no mail"), "{text}");
    let text = refused(users(json!({"username": "mail"})), "twin@example.com").await;
    assert!(text.contains("several users"), "{text}");
    let text = refused(users(json!({"baseDN": "ou=none,dc=example"})), "ann").await;
    assert!(text.contains("unknown baseDN"), "{text}");
    let wrong = directory.connector_config(&json!({"bindPW": "wrong"}));
    let text = refused(wrong, "ann").await;
    assert!(text.contains("bindDN or bindPW is wrong"), "{text}");

    let suffixed = users(json!({"emailSuffix": "example.org", "nameAttr": "uid", "idAttr": "DN"}));
    let silent = check_password(&suffixed, "silent", "silent's secret").await.unwrap().unwrap();
    assert_eq!(silent.email, "silent@example.org");
    assert_eq!(silent.user_id, "employeeNumber=silent,ou=people,dc=example");
    let either = users(json!({"username": ["uid", "mail"]}));
    assert!(check_password(&either, "ann@example.com", "ann's secret").await.unwrap().is_some());
}

#[tokio::test]
async fn refresh_returns_current_groups_until_the_user_is_deleted() {
    let Some(directory) = LdapServer::start() else { return };
    let connector = connector(&directory.connector_config(&json!({})));
    let ann = connector.check_password("ann", "ann's secret", GROUPS).await.unwrap().unwrap();
    directory.apply_ldif(
        "dn: cn=top,ou=groups,dc=example\nchangetype: modify\nadd: member\n\
         member: employeeNumber=ann,ou=people,dc=example\n\n",
    );
    let ann = connector.refresh(ann, GROUPS).await.unwrap().unwrap();
    assert_eq!(ann.groups, ["inner", "top"]);
    let other = ConnectorIdentity { user_id: "other".to_owned(), ..ann.clone() };
    assert_eq!(connector.refresh(other, GROUPS).await.unwrap(), None);
    directory.apply_ldif("dn: employeeNumber=ann,ou=people,dc=example\nchangetype: delete\n\n");
    assert_eq!(connector.refresh(ann, GROUPS).await.unwrap(), None);
}

#[tokio::test]
async fn refresh_is_denied_while_the_account_is_not_usable() {
    let Some(directory) = LdapServer::start() else { return };
    let connector = connector(&directory.connector_config(&json!({})));
    let log_in = async || connector.check_password("ann", "ann's secret", GROUPS).await;
    let ann = log_in().await.unwrap().unwrap();
    let (past, future) = ("20200101000000Z", "29990101000000Z");
    let (disabled, expired) = ("the account is disabled", "the account has expired");
    let locked = "the account is locked";
    for (attribute, denied, allowed, reason) in [
        ("userAccountControl", "514", "512", disabled),
        ("accountExpires", "132000000000000000", "9223372036854775807", expired),
        ("lockoutTime", "132000000000000000", "0", locked),
        ("msDS-User-Account-Control-Computed", "16", "0", locked),
        ("pwdAccountLockedTime", "000001010000Z", "", locked),
        ("pwdEndTime", past, future, expired),
        ("pwdStartTime", future, past, disabled),
        ("shadowExpire", "18000", "-1", expired),
        ("nsAccountLock", "TRUE", "FALSE", disabled),
        ("krbPrincipalExpiration", past, future, expired),
    ] {
        directory.set_attribute("ann", attribute, denied);
        let refreshed = connector.refresh(ann.clone(), GROUPS).await;
        assert_eq!(refreshed, Err(ConnectorError::Denied(reason)), "{attribute}");
        if reason != locked {
            assert!(!matches!(log_in().await, Ok(Some(_))), "{attribute}");
            let guess = connector.check_password("ann", "wrong", GROUPS).await;
            assert_eq!(guess, Ok(None), "only the password reveals {attribute}");
        }
        directory.set_attribute("ann", attribute, allowed);
        assert_eq!(connector.refresh(ann.clone(), GROUPS).await, Ok(Some(ann.clone())));
        assert!(log_in().await.unwrap().is_some(), "{attribute}");
    }
}

#[tokio::test]
async fn a_lock_that_is_over_does_not_prevent_a_login() {
    let Some(directory) = LdapServer::start() else { return };
    let connector = connector(&directory.connector_config(&json!({})));
    directory.apply_ldif(
        "dn: cn=policy,dc=example\nchangetype: modify\nadd: pwdLockoutDuration\n\
         pwdLockoutDuration: 60\n\n",
    );
    directory.set_attribute("ann", "pwdAccountLockedTime", "20200101000000Z");
    let ann = connector.check_password("ann", "ann's secret", GROUPS).await.unwrap().unwrap();
    assert!(connector.refresh(ann, GROUPS).await.unwrap().is_some());
}

/// Connector settings for a server that sends `response` to the first message. It closes the
/// connection immediately if `response` is empty, and after the client otherwise.
fn mock(response: Vec<u8>) -> Value {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            drop(stream.read(&mut [0; 64]));
            if !response.is_empty() {
                drop(stream.write_all(&response));
                drop(stream.read(&mut [0; 64]));
            }
        }
    });
    json!({"host": host, "userSearch": {"baseDN": "dc=example", "username": "uid"}})
}

/// Nested sequences, encoded in as few bytes as possible.
fn nested(levels: u32) -> Vec<u8> {
    let heads = (0..levels).rev().map(|inner| {
        let [a, b, c, d] = (inner * 6).to_be_bytes();
        [0x30, 0x84, a, b, c, d]
    });
    heads.collect::<Vec<_>>().concat()
}

#[tokio::test]
async fn invalid_responses_are_rejected() {
    let nested = nested(150_000);
    for key in ["startTLS", "insecureNoSSL", "none"] {
        let error = |response: &[u8]| {
            let mut config = mock(response.to_vec());
            config[key] = json!(true);
            async move { check_password(&config, "ann", "ann's secret").await.unwrap_err() }
        };
        let closed = error(&[]).await;
        assert!(matches!(closed, ConnectorError::Unavailable(_)), "{key}: {closed}");
        if key != "none" {
            let text = "LDAP message nested too deeply";
            assert_eq!(error(&nested).await, ConnectorError::InvalidResponse(text), "{key}");
        }
    }
    let found = check_password(&mock(Vec::new()), "ann", "").await.unwrap();
    assert_eq!(found, None, "an empty password is rejected without a request");
}
