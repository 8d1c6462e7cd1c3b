//! Tests of connector restrictions.

use serde_json::json;

use super::super::mock::mock_identity;
use super::*;

fn restricted(config: &Value) -> Restrictions {
    Restrictions::new(ConnectorType::Oidc, &mut ConfigObject::new(config).unwrap()).unwrap()
}

fn groups(config: &Value, groups: &[&str]) -> Result<Vec<String>, ConnectorError> {
    restricted(config).apply(mock_identity(groups)).map(|who| who.groups)
}

#[test]
fn everything_is_allowed_without_restrictions() {
    let free = restricted(&json!({}));
    assert!(free.allows_any_email() && !free.needs_groups());
    let who = mock_identity(&["a", "b"]);
    assert_eq!(free.apply(who.clone()), Ok(who.clone()));
    assert_eq!(free.remove_prefix(who.clone()), who);
}

#[test]
fn emails_of_other_domains_are_rejected() {
    let apply = |config| restricted(&config).apply(mock_identity(&[]));
    assert!(apply(json!({"allowedEmailDomains": ["a.example", "Kilgore.Trout"]})).is_ok());
    let error = apply(json!({"allowedEmailDomains": "a.example"})).unwrap_err();
    assert!(matches!(error, ConnectorError::Denied(_)), "{error}");
    let wrong = json!({"allowedEmailDomains": ["a@b"]});
    Restrictions::new(ConnectorType::Oidc, &mut ConfigObject::new(&wrong).unwrap()).unwrap_err();
}

#[test]
fn groups_are_filtered_before_the_prefix_is_added() {
    let config = json!({"groupsFilter": "^data-", "groupPrefix": "partner:"});
    assert_eq!(groups(&config, &["data-a", "x-data-"]).unwrap(), ["partner:data-a"]);
    let config = json!({"allowedGroups": ["a", "c"], "groupPrefix": "p:"});
    assert_eq!(groups(&config, &["a", "b"]).unwrap(), ["p:a"]);
    assert!(matches!(groups(&config, &["b"]), Err(ConnectorError::Denied(_))));
    assert!(matches!(groups(&config, &["p:a"]), Err(ConnectorError::Denied(_))));
    let wrong = json!({"groupsFilter": "("});
    Restrictions::new(ConnectorType::Oidc, &mut ConfigObject::new(&wrong).unwrap()).unwrap_err();
}

#[test]
fn refresh_does_not_add_the_prefix_again() {
    let restrictions = restricted(&json!({"groupPrefix": "p:"}));
    let first = restrictions.apply(mock_identity(&["a", "p:b"])).unwrap();
    assert_eq!(first.groups, ["p:a", "p:p:b"]);
    assert_eq!(restrictions.apply(restrictions.remove_prefix(first.clone())), Ok(first));
    let older = mock_identity(&["a"]);
    assert_eq!(restrictions.apply(restrictions.remove_prefix(older)).unwrap().groups, ["p:a"]);
}

#[test]
fn groups_belong_to_the_connector_with_the_longest_prefix() {
    let left = |asserted: &[&str], own: &str, others: &[&str]| {
        let mut groups: Vec<String> = asserted.iter().map(|&group| group.to_owned()).collect();
        let others: Vec<String> = others.iter().map(|&other| other.to_owned()).collect();
        drop_reserved_groups(&mut groups, own, &others);
        groups
    };
    assert_eq!(left(&["admins", "partner:x"], "", &["partner:"]), ["admins"]);
    assert_eq!(left(&["a:x", "a:b:x"], "a:", &["a:b:", ""]), ["a:x"]);
    assert_eq!(left(&["a:b:x"], "a:b:", &["a:"]), ["a:b:x"]);
    assert_eq!(left(&["a:x"], "a:", &["a:"]), ["a:x"], "two connectors may share a prefix");
    assert_eq!(reserved_group_prefix(&json!({"GroupPrefix": "p:", "host": 5})), "p:");
}

#[test]
fn saml_keeps_the_other_groups_of_an_allowed_user() {
    let config = json!({"allowedGroups": ["b"]});
    let saml = Restrictions::new(
        ConnectorType::parse("samlExperimental").unwrap(),
        &mut ConfigObject::new(&config).unwrap(),
    )
    .unwrap();
    let apply = |groups| saml.apply(mock_identity(groups));
    assert_eq!(apply(&["a", "b"]).unwrap().groups, ["a", "b"]);
    assert!(apply(&["a"]).is_err());
}
