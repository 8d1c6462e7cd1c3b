//! Windows returns at most 1,500 values of an attribute at a time, and Samba all of them.

use muster_identity::connectors::ConnectorError;
use serde_json::Value;

use super::super::ldap_connector::check_password;
use super::mock::{self, entry};

/// `ann` is in 3,100 groups, of which a search finds three. `last_range` describes the last values.
fn search(request: &str, last_range: &str) -> Vec<Vec<u8>> {
    let groups: Vec<String> = (0..3100).map(|number| format!("cn=g{number},dc=example")).collect();
    let ann = |attributes: &[(&str, &[String])]| vec![entry("cn=ann,dc=example", attributes)];
    if request.contains("range=1500-*") {
        ann(&[("memberOf;range=1500-2999", &groups[1500..3000])])
    } else if request.contains("range=3000-*") {
        ann(&[(last_range, &groups[3000..])])
    } else if request.contains("\u{3}ann") {
        let name = ["ann".to_owned()];
        let first = ("memberOf;range=0-1499", &groups[..1500]);
        ann(&[("uid", &name), ("mail", &name), ("memberOf", &[]), first])
    } else {
        let found = [1499, 1500, 3099].into_iter().filter(|at| request.contains(&groups[*at]));
        found.map(|at| entry(&groups[at], &[("cn", &[format!("g{at}")])])).collect()
    }
}

fn start(last_range: &'static str) -> Value {
    mock::start(move |request| Some(search(request, last_range)))
}

#[tokio::test]
async fn all_ranges_of_an_attribute_are_read() {
    let ann = check_password(&start("memberOf;Range=3000-*"), "ann", "secret").await;
    assert_eq!(ann.unwrap().unwrap().groups, ["g1499", "g1500", "g3099"]);
}

#[tokio::test]
async fn invalid_ranges_fail_the_login() {
    for (range, reason) in [
        ("memberOf;range=0-1499", "invalid range of values"),
        ("memberOf;range=3000-x", "invalid LDAP entry"),
    ] {
        let ann = check_password(&start(range), "ann", "secret").await;
        assert_eq!(ann, Err(ConnectorError::InvalidResponse(reason)));
    }
}
