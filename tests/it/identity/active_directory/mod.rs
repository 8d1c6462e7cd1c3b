//! The LDAP connector with Active Directory: Samba, and a mock for what only Windows does.

mod domain_controller;
mod mock;
mod moved_user;
mod ranges;

use std::fmt::Write as _;

use muster_identity::connectors::ConnectorError;
use serde_json::{Value, json};

use self::domain_controller::{DomainController, PASSWORD, group, user};
use super::ldap_connector::{check_password, connector};
use super::ldap_directory::wait_removed;
use crate::support::auth::root_cli;
use crate::support::provider::{
    BrowserResponse, authorization_query, claims, create_connector, redeem_code, refresh_tokens,
    sign_in_as, start_provider_with_flags,
};
use crate::support::replicas::Replicas;

/// More than `recursionGroupAttr` follows.
const LEVELS: usize = 20;
/// Those of `ann`: `Users` contains `Domain Users`.
const ANN_GROUPS: [&str; 7] =
    ["Domain Users", "Users", "analysts", "behind-other", "data", "other", "staff"];

/// One test, because a domain takes long to create.
#[tokio::test]
async fn users_of_a_samba_domain_log_in() {
    let Some(domain) = DomainController::start() else { return };
    domain.apply_ldif(&entries());
    let replicas = start_provider_with_flags(1, &["--connector-check-interval=2s"]).await;
    let config = domain.connector_config(&json!({})).to_string();
    create_connector(&replicas.client(0), "ad", "ldap", &config).await;

    tokens_have_primary_and_nested_groups(&domain, &replicas).await;
    every_matcher_stays_within_the_group_search(&domain).await;
    names_may_have_the_own_domain(&domain, &replicas).await;
    only_the_correct_password_reveals_an_expiry(&domain, &replicas).await;
    the_check_names_causes(&domain).await;
    access_follows_the_directory(&domain, &replicas).await;
    let log = replicas.log_text(0);
    assert!(!log.contains("referral") && !log.contains("LDAP request failed"), "{log}");
}

fn entries() -> String {
    let mut ldif = String::new();
    for unit in ["people", "groups", "others"] {
        write!(ldif, "dn: ou={unit},dc=example,dc=com\nobjectClass: organizationalUnit\n\n")
            .unwrap();
    }
    for name in ["muster", "ann", "deep"] {
        ldif += &user(name, "userAccountControl: 512");
    }
    ldif += &user("alt", "userAccountControl: 512").replace("alt@example.com", "a.lt@corp.example");
    ldif += &user("noupn", "userAccountControl: 512").replace("userPrincipalName", "description");
    ldif += &user("disabled", "userAccountControl: 514");
    ldif += &user("expired", "userAccountControl: 512\naccountExpires: 132000000000000000");
    ldif += &user("reset", "userAccountControl: 512\npwdLastSet: 0");
    ldif += &group("analysts", "groups", "cn=ann,ou=people");
    ldif += &group("data", "groups", "cn=analysts,ou=groups");
    ldif += &group("staff", "groups", "cn=Domain Users,cn=Users");
    ldif += &group("other", "others", "cn=ann,ou=people");
    ldif += &group("behind-other", "groups", "cn=other,ou=others");
    // A distribution group.
    ldif += &group("news", "groups", "cn=data,ou=groups").replace("\n\n", "\ngroupType: 2\n\n");
    let mut member = "cn=deep,ou=people".to_owned();
    for level in 0..LEVELS {
        ldif += &group(&format!("level{level}"), "groups", &member);
        member = format!("cn=level{level},ou=groups");
    }
    ldif
}

async fn log_in(replicas: &Replicas, name: &str, password: &str) -> BrowserResponse {
    let scope = "openid email groups offline_access";
    let query = authorization_query("app", scope, &[("connector_id", "ad")]);
    sign_in_as(replicas, &query, (name, password)).await
}

async fn tokens(replicas: &Replicas, name: &str) -> Value {
    let response = log_in(replicas, name, PASSWORD).await;
    assert_eq!(response.status, 303, "{name}: {response:?}");
    redeem_code(replicas, 0, "app", &response.query_parameter("code")).await.json()
}

async fn tokens_have_primary_and_nested_groups(domain: &DomainController, replicas: &Replicas) {
    let ann = claims(&tokens(replicas, "ann").await["id_token"]);
    assert_eq!((&ann["email"], &ann["groups"]), (&json!("ann@example.com"), &json!(ANN_GROUPS)));

    let deep = tokens(replicas, "deep@example.com").await;
    let levels = |tokens: &Value| {
        let groups = claims(&tokens["id_token"])["groups"].to_string();
        groups.matches("level").count()
    };
    assert_eq!(levels(&deep), LEVELS);
    domain.apply_ldif("dn: cn=level5,ou=groups,dc=example,dc=com\nchangetype: delete\n\n");
    assert_eq!(levels(&refresh_tokens(replicas, 0, "app", &deep["refresh_token"]).await.json()), 5);
}

async fn every_matcher_stays_within_the_group_search(domain: &DomainController) {
    fn by(user: &str, group: &str, parent: &str) -> Value {
        json!([{"userAttr": user, "groupAttr": group, "recursionGroupAttr": parent}])
    }
    let (token, nested) = (by("tokenGroups", "objectSid", ""), by("DN", "member", "member"));
    let chain = by("DN", "member:1.2.840.113556.1.4.1941:", "");
    let everywhere = json!({});
    let unit = json!({"baseDN": "ou=groups,dc=example,dc=com"});
    let filter = json!({"filter": "(&(objectClass=group)(cn=*a*)(!(cn=Domain Users)))"});
    let all = "Domain Users,Users,analysts,behind-other,data,news,other,staff";
    for (matchers, search, expected) in [
        (&by("DN", "member", ""), &everywhere, "Domain Users,analysts,other"),
        (&by("memberOf", "DN", ""), &everywhere, "Domain Users,analysts,other"),
        (&by("cn", "description", ""), &everywhere, ""),
        (&nested, &everywhere, all),
        (&chain, &everywhere, all),
        // The recursion does not continue through a group that the search excludes.
        (&nested, &unit, "analysts,data,news"),
        (&nested, &filter, "analysts,data"),
        (&nested, &json!({"scope": "one"}), ""),
        (&token, &unit, "analysts,behind-other,data,staff"),
        (&token, &filter, "analysts,data,staff"),
        (&token, &json!({"scope": "one"}), ""),
    ] {
        let mut search = search.clone();
        search["userMatchers"] = matchers.clone();
        let config = domain.connector_config(&json!({"groupSearch": search}));
        let ann = check_password(&config, "ann", PASSWORD).await.unwrap().unwrap();
        assert_eq!(ann.groups.join(","), expected, "{search}");
    }
}

async fn names_may_have_the_own_domain(domain: &DomainController, replicas: &Replicas) {
    let ann = tokens(replicas, r"EXAMPLE\ann").await;
    let refreshed = refresh_tokens(replicas, 0, "app", &ann["refresh_token"]).await.json();
    assert_eq!(claims(&refreshed["id_token"])["email"], "ann@example.com");
    let other = log_in(replicas, r"OTHER\ann", PASSWORD).await;
    assert!(other.body.contains("Wrong user name or password"), "{other:?}");
    replicas.wait_log_line(0, &["no entry found"]);
    assert!(!replicas.log_text(0).contains("bind of the user rejected"));

    let is_found = async |users: Value, login: &str, password: &str| {
        let config = domain.connector_config(&json!({"userSearch": users}));
        check_password(&config, login, password).await.unwrap().is_some()
    };
    for login in [r"example\ANN", r"example.com\ann"] {
        assert!(is_found(json!({}), login, PASSWORD).await, "{login}");
    }
    for login in [r"\ann", r"EXAMPLE\", r"*\ann", r"EXAMPLE\an*", r"EXAMPLE\EXAMPLE\ann"] {
        assert!(!is_found(json!({}), login, PASSWORD).await, "{login}");
    }
    assert!(!is_found(json!({}), r"EXAMPLE\ann", "wrong").await);
    for users in [json!({"username": "userPrincipalName"}), json!({"filter": "(cn=deep)"})] {
        assert!(!is_found(users.clone(), r"EXAMPLE\ann", PASSWORD).await, "{users}");
    }

    let alt = claims(&tokens(replicas, "alt@example.com").await["id_token"]);
    assert_eq!(alt["email"], "a.lt@corp.example");
    for login in ["alt@corp.example", "al*@example.com", "alt@*"] {
        assert!(!is_found(json!({}), login, PASSWORD).await, "{login}");
    }
    for only in ["userPrincipalName", "sAMAccountName"] {
        assert!(!is_found(json!({"username": only}), "alt@example.com", PASSWORD).await, "{only}");
    }
    let config = domain.connector_config(&json!({}));
    let error = check_password(&config, "noupn", PASSWORD).await.unwrap_err().to_string();
    assert!(error.contains("has no userPrincipalName: CN=noupn,"), "{error}");
}

async fn only_the_correct_password_reveals_an_expiry(
    domain: &DomainController,
    replicas: &Replicas,
) {
    let config = domain.connector_config(&json!({}));
    for (name, expected) in [
        ("reset", Err(ConnectorError::PasswordExpired)),
        ("expired", Err(ConnectorError::AccountExpired)),
        ("disabled", Ok(None)),
    ] {
        assert_eq!(check_password(&config, name, PASSWORD).await, expected, "{name}");
        assert_eq!(check_password(&config, name, "wrong").await, Ok(None), "{name}");
        let page = log_in(replicas, name, PASSWORD).await;
        assert_eq!(page.location, "", "{name}");
        assert_eq!(page.body.contains("Wrong user name or password"), expected.is_ok(), "{page:?}");
    }
    replicas.wait_log_line(0, &["CN=disabled", "the account is disabled"]);
}

async fn the_check_names_causes(domain: &DomainController) {
    let error = async |more: Value| {
        let report = connector(&domain.connector_config(&more)).check(None, None).await;
        let error = report.steps.last().unwrap().error.as_ref();
        error.map_or_default(ToString::to_string)
    };
    let chain = json!([{"userAttr": "DN", "groupAttr": "member:1.2.840.113556.1.4.1941:"}]);
    assert_eq!(error(json!({})).await, "");
    assert_eq!(error(json!({"groupSearch": {"userMatchers": chain}})).await, "");
    for (mistake, cause) in [
        (json!({"insecureNoSSL": true}), "requires encryption or signing: remove insecureNoSSL"),
        (json!({"bindDN": "", "bindPW": ""}), "set bindDN and bindPW"),
        (json!({"bindDN": "reset@example.com"}), "bindDN cannot be used: the password has expired"),
        (json!({"bindPW": "wrong"}), "bindDN or bindPW is wrong"),
        (json!({"host": format!("{}:636", domain.address), "startTLS": true}), "remove startTLS"),
        (json!({"userSearch": {"baseDN": "dc=example,dc=org"}}), "unknown baseDN"),
    ] {
        let error = error(mistake).await;
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

async fn access_follows_the_directory(domain: &DomainController, replicas: &Replicas) {
    for name in ["deleted", "ended", "moved", "off"] {
        domain.apply_ldif(&user(name, "userAccountControl: 512"));
        tokens(replicas, name).await;
    }
    let admin = root_cli(replicas, 0);
    let config = domain.connector_config(&json!({"followDirectory": true}));
    let update = json!({"id": "ad", "version": 1, "config": config});
    admin.ok_with(&["idp", "update-connector"], &update.to_string());

    let replace = |name: &str, value: &str| format!("modify\nreplace: {name}\n{name}: {value}");
    let rename =
        "modrdn\nnewrdn: cn=new\ndeleteoldrdn: 1\nnewsuperior: ou=others,dc=example,dc=com";
    for (entry, change) in [
        ("moved,ou=people", replace("userPrincipalName", "new@example.com").as_str()),
        ("moved,ou=people", &replace("pwdLastSet", "0")),
        ("moved,ou=people", rename),
        ("deleted,ou=people", "delete"),
        ("ended,ou=people", &replace("accountExpires", "132000000000000000")),
        ("off,ou=people", &replace("userAccountControl", "514")),
        ("data,ou=groups", "modify\ndelete: member"),
    ] {
        domain.apply_ldif(&format!("dn: cn={entry},dc=example,dc=com\nchangetype: {change}\n\n"));
    }
    let expected = [
        "ann: removed from the group data",
        "deleted: no longer found in the directory",
        "ended: expired in the directory",
        "off: disabled in the directory",
    ];
    wait_removed(&admin, "ad", &expected);
}
