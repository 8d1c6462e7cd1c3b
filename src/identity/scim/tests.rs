use serde_json::{Value, json};

use super::parser::parse_filter;
use super::query::Query;
use super::schema::{GROUP, USER};
use super::*;

fn object(value: &Value) -> &Object {
    value.as_object().unwrap()
}

fn ann() -> Draft {
    let body = json!({
        "USERNAME": "Ann@x", "externalId": "E1", "password": "hush", "title": null,
        "name": {"givenName": "Ann", "password": "hush"},
        "emails": [{"type": "work", "value": "lee@x", "primary": "True"}],
    });
    let mut draft = Draft::new(&USER, None);
    draft.replace(object(&body)).unwrap();
    draft
}

fn patched(mut draft: Draft, operations: &Value) -> Result<Draft, ScimError> {
    draft.patch(object(&json!({ "Operations": operations })))?;
    Ok(draft)
}

#[test]
fn only_known_attributes_are_stored() {
    let operation = json!({"op": "replace", "value": {"password": "hush", "urn:a:2.0:b": 1}});
    let expected = json!({
        "userName": "Ann@x", "externalId": "E1", "active": true, "name": {"givenName": "Ann"},
        "emails": [{"type": "work", "value": "lee@x", "primary": true}],
    });
    assert_eq!(&patched(ann(), &operation).unwrap().document, object(&expected));
    assert!(!parse_body(b"\"hush\"").unwrap_err().detail.contains("hush"));
}

#[test]
fn every_dialect_deactivates_and_no_omission_reactivates() {
    for operation in [
        json!({"op": "replace", "value": {"active": false}}),
        json!({"op": "Replace", "path": "active", "value": "False"}),
        json!({"op": "Add", "path": "Active", "value": [{"value": "false"}]}),
        json!({"op": "replace", "path": format!("{}:active", USER.urn), "value": false}),
        json!({"op": "replace", "value": {USER.urn: {"active": false}}}),
    ] {
        let operations = json!([operation, {"op": "replace", "path": "active"}]);
        let mut draft = patched(ann(), &operations).unwrap();
        draft.replace(object(&json!({"userName": "ann"}))).unwrap();
        assert!(draft.content().unwrap().is_inactive, "{operation}");
    }
}

#[test]
fn a_filter_in_a_path_changes_creates_or_removes_its_item() {
    for (verb, kind, expected) in
        [("replace", "work", "new@x"), ("add", "home", "lee@x new@x"), ("remove", "WORK", "")]
    {
        let path = format!("emails[type eq \"{kind}\"].value");
        let operation = json!({"op": verb, "path": path, "value": "new@x"});
        let draft = patched(ann(), &json!([operation, operation])).unwrap();
        assert_eq!(draft.content().unwrap().emails.join(" "), expected);
    }
}

#[test]
fn a_removal_empties_a_group_only_without_a_value() {
    for (path, value, replaces_all, removed) in [
        ("members", json!([{"value": "1", "$ref": null}]), false, vec![1]),
        ("members", json!([]), false, vec![]),
        ("members", json!([{"value": "unknown"}]), false, vec![]),
        ("members[value eq \"1\" or value eq \"2\"]", Value::Null, false, vec![1, 2]),
        ("members", Value::Null, true, vec![]),
    ] {
        let operation = json!({"op": "Remove", "path": path, "value": value});
        let draft = patched(Draft::new(&GROUP, None), &operation).unwrap();
        let changes = draft.member_changes().unwrap();
        assert_eq!((changes.replaces_all, changes.removed), (replaces_all, removed), "{operation}");
    }
}

#[test]
fn invalid_operations_name_their_kind() {
    for (operation, kind) in [
        (json!({"op": "move"}), "invalidSyntax"),
        (json!({"op": "remove"}), "noTarget"),
        (json!({"op": "add", "path": "emails[", "value": 1}), "invalidPath"),
        (json!({"op": "add", "path": "active", "value": "maybe"}), "invalidValue"),
        (json!({"op": "remove", "path": "userName"}), "mutability"),
    ] {
        let error = patched(ann(), &operation).and_then(|draft| draft.content()).unwrap_err();
        assert_eq!(error.scim_type, Some(kind), "{operation}");
    }
}

#[test]
fn filters_select_and_have_limits() {
    for (filter, is_match) in [
        (r#"username EQ "ann@X""#, true),
        (r#"externalId eq "e1""#, false),
        (r#"emails[type eq "work"].value eq "lee@x""#, true),
        (r#"emails[type eq "home" and value co "lee"]"#, false),
        (r#"emails sw "lee" and not (title pr) and active eq true"#, true),
        (r#"userName pr or userName eq "a\"]" and title pr"#, true),
        (r#"(userName pr or title pr) and name.givenName ne "Ann""#, false),
    ] {
        assert_eq!(parse_filter(filter).unwrap().matches(&ann().document), is_match, "{filter}");
    }

    let deep = format!("{}a pr{}", "(".repeat(9), ")".repeat(9));
    let long = format!("a eq \"{}\"", "x".repeat(5000));
    for invalid in ["", "a", "a eq", "a eq \"b", "a is \"b\"", "a pr)", &deep, &long] {
        assert_eq!(parse_filter(invalid).unwrap_err().scim_type, Some("invalidFilter"));
    }
}

#[test]
fn a_query_selects_attributes_and_corrects_its_page() {
    let query =
        Query::from_url("flag&attributes=emails.value,userName&count=-1&startIndex=0").unwrap();
    assert_eq!((query.start_index, query.count), (1, 0));
    let expected = json!({"userName": "Ann@x", "emails": [{"value": "lee@x"}]});
    assert_eq!(query.select(ann().document), expected);
}
