//! Finds stored users and groups, and presents them.

use muster_base::runtime::clock::rfc3339;
use muster_identity::scim::filter::Filter;
use muster_identity::scim::query::Query;
use muster_identity::scim::schema::{EXTERNAL_ID, MEMBERS, Schema, USER};
use muster_identity::scim::{Object, ScimError, format_id, list_response, parse_id};
use muster_log::{ScimKind, ScimResource};
use muster_state::directory::scim::{ScimKey, ScimTable, content_of};
use serde_json::{Value, json};

/// A page ends with the group that exceeds this number of members.
const PAGE_MEMBERS_TARGET: usize = 100_000;

/// The users and groups of one connector.
pub(super) struct Resources {
    pub(super) table: ScimTable,
    pub(super) base_url: String,
}

impl Resources {
    pub(super) fn location(&self, schema: &Schema, id: u64) -> String {
        format!("{}/{}/{}", self.base_url, schema.endpoint, format_id(id))
    }

    pub(super) fn get(&self, schema: &Schema, id: u64, query: &Query) -> Result<Value, ScimError> {
        let resource = self.table.get(schema.kind, id).ok_or_else(ScimError::not_found)?;
        Ok(self.present(schema, resource, query))
    }

    pub(super) fn list(&self, schemas: &[&Schema], query: &Query) -> Value {
        let mut page = Vec::new();
        let mut members = 0;
        let mut total = 0;
        for schema in schemas {
            for resource in self.matches(schema, query.filter.as_ref()) {
                total += 1;
                let has_room = page.len() < query.count && members < PAGE_MEMBERS_TARGET;
                if total >= query.start_index && has_room {
                    let document = self.present(schema, resource, query);
                    members += document.get(MEMBERS).and_then(Value::as_array).map_or(0, Vec::len);
                    page.push(document);
                }
            }
        }
        list_response(page, query.start_index, total)
    }

    fn matches(&self, schema: &Schema, filter: Option<&Filter>) -> Vec<&ScimResource> {
        let Some(filter) = filter else { return self.table.all(schema.kind).collect() };
        let mut candidates = self.candidates(schema, filter);
        candidates.retain(|resource| {
            let members = self.members_for(filter, resource.id);
            filter.matches(&self.document(schema, resource, &members))
        });
        candidates
    }

    /// An import searches each user before it creates it, so those searches must use an index.
    fn candidates(&self, schema: &Schema, filter: &Filter) -> Vec<&ScimResource> {
        if let Some(id) = filter.required_value("id") {
            return parse_id(id)
                .and_then(|id| self.table.get(schema.kind, id))
                .into_iter()
                .collect();
        }

        let key = if let Some(name) = filter.required_value(schema.name_attribute) {
            ScimKey::name(name)
        } else if let Some(id) = filter.required_value(EXTERNAL_ID) {
            ScimKey::ExternalId(id.to_owned())
        } else if let Some(email) = filter.required_value("emails") {
            ScimKey::email(email)
        } else {
            return self.table.all(schema.kind).collect();
        };
        self.table.find(schema.kind, key).collect()
    }

    /// The members on which the result of the filter depends.
    fn members_for(&self, filter: &Filter, group: u64) -> Vec<u64> {
        match (filter.uses_of(MEMBERS), filter.required_value(MEMBERS).and_then(parse_id)) {
            (1, Some(user)) if self.table.is_member(group, user) => vec![user],
            (0, _) | (1, Some(_)) => Vec::new(),
            _ => self.table.members(group).collect(),
        }
    }

    fn present(&self, schema: &Schema, resource: &ScimResource, query: &Query) -> Value {
        let mut members = Vec::new();
        if query.returns(MEMBERS) {
            members.extend(self.table.members(resource.id));
        }
        query.select(self.document(schema, resource, &members))
    }

    fn document(&self, schema: &Schema, resource: &ScimResource, members: &[u64]) -> Object {
        let meta = json!({
            "resourceType": schema.name,
            "created": rfc3339(resource.created_us),
            "lastModified": rfc3339(resource.modified_us),
            "location": self.location(schema, resource.id),
        });
        let mut document: Object =
            serde_json::from_str(&content_of(resource).document).unwrap_or_default();
        document.insert("schemas".to_owned(), json!([schema.urn]));
        document.insert("id".to_owned(), format_id(resource.id).into());
        document.insert("meta".to_owned(), meta);

        // authentik adds members only to a group that has the list, even if it is empty.
        if schema.kind == ScimKind::Group {
            let member =
                |id: &u64| json!({"value": format_id(*id), "$ref": self.location(&USER, *id)});
            document.insert(MEMBERS.to_owned(), members.iter().map(member).collect());
        }
        document
    }
}
