//! The documents in which the server describes itself (RFC 7644, section 4).

use serde_json::{Value, json};

use super::query::PAGE_MAX;
use super::schema::{Attribute, EXTERNAL_ID, SCHEMAS, Schema, Shape};
use super::{Object, list_response};

const CORE: &str = "urn:ietf:params:scim:schemas:core:2.0";

/// The document at this path below the URL `base`.
pub fn document(base: &str, endpoint: &str, id: Option<&str>) -> Option<Value> {
    let all = match endpoint.to_ascii_lowercase().as_str() {
        "serviceproviderconfig" if id.is_none() => return Some(configuration(base)),
        "resourcetypes" => SCHEMAS.map(|schema| resource_type(base, schema)),
        "schemas" => SCHEMAS.map(|schema| definition(base, schema)),
        _ => return None,
    };
    match id {
        None => Some(list_response(all.into(), 1, SCHEMAS.len())),
        Some(id) => {
            all.into_iter().find(|document| document.get("id").is_some_and(|own| own == id))
        }
    }
}

fn configuration(base: &str) -> Value {
    json!({
        "schemas": [format!("{CORE}:ServiceProviderConfig")],
        "patch": {"supported": true},
        "bulk": {"supported": false, "maxOperations": 0, "maxPayloadSize": 0},
        "filter": {"supported": true, "maxResults": PAGE_MAX},
        "changePassword": {"supported": false},
        "sort": {"supported": false},
        "etag": {"supported": false},
        "authenticationSchemes": [{
            "type": "oauthbearertoken",
            "name": "Bearer token",
            "description": "The scimToken of the connector",
            "primary": true,
        }],
        "meta": {
            "resourceType": "ServiceProviderConfig",
            "location": format!("{base}/ServiceProviderConfig"),
        },
    })
}

fn resource_type(base: &str, schema: &Schema) -> Value {
    json!({
        "schemas": [format!("{CORE}:ResourceType")],
        "id": schema.name,
        "name": schema.name,
        "endpoint": format!("/{}", schema.endpoint),
        "schema": schema.urn,
        "meta": {
            "resourceType": "ResourceType",
            "location": format!("{base}/ResourceTypes/{}", schema.name),
        },
    })
}

fn definition(base: &str, schema: &Schema) -> Value {
    // All resources have `externalId`, so no schema lists it.
    let own = schema.attributes.iter().filter(|attribute| attribute.name != EXTERNAL_ID);
    json!({
        "schemas": [format!("{CORE}:Schema")],
        "id": schema.urn,
        "name": schema.name,
        "attributes": own.map(|attribute| describe(schema, attribute)).collect::<Value>(),
        "meta": {"resourceType": "Schema", "location": format!("{base}/Schemas/{}", schema.urn)},
    })
}

fn describe(schema: &Schema, attribute: &Attribute) -> Object {
    let is_name = attribute.name == schema.name_attribute;
    let mut fields = vec![
        ("name", json!(attribute.name)),
        ("multiValued", json!(matches!(attribute.shape, Shape::List(_)))),
        ("required", json!(is_name)),
        ("caseExact", json!(false)),
        ("mutability", json!("readWrite")),
        ("returned", json!("default")),
        ("uniqueness", json!(if is_name { "server" } else { "none" })),
    ];

    match attribute.shape {
        Shape::Text => fields.push(("type", json!("string"))),
        Shape::Boolean => fields.push(("type", json!("boolean"))),
        Shape::UserReference => {
            fields.push(("type", json!("reference")));
            fields.push(("referenceTypes", json!(["User"])));
        }
        Shape::Complex(parts) | Shape::List(parts) => {
            fields.push(("type", json!("complex")));
            fields.push(("subAttributes", parts.iter().map(|it| describe(schema, it)).collect()));
        }
    }
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
