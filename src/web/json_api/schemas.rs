//! The JSON Schemas of messages, with the comments of the proto files.

use prost_reflect::{EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};

/// The schemas that references point to, by the full names of their types.
#[derive(Default)]
pub(super) struct Schemas(pub(super) Map<String, Value>);

impl Schemas {
    /// The schema of a well-known type, or else a reference.
    pub(super) fn message(&mut self, message: &MessageDescriptor) -> Value {
        let name = message.full_name();
        if let Some(schema) = well_known(name) {
            return schema;
        }
        if !self.0.contains_key(name) {
            // Ends the recursion of a message that contains itself.
            self.0.insert(name.to_owned(), Value::Null);
            let property =
                |field: FieldDescriptor| (field.json_name().to_owned(), self.field(&field));
            let properties: Map<String, Value> = message.fields().map(property).collect();
            let schema = json!({"type": "object", "properties": properties});
            let description = comment(&message.parent_file(), message.path());
            self.0.insert(name.to_owned(), described(schema, &description));
        }
        reference(name)
    }

    fn field(&mut self, field: &FieldDescriptor) -> Value {
        let kind = field.kind();
        let schema = if field.is_map()
            && let Some(entry) = kind.as_message()
        {
            let values = self.value(&entry.map_entry_value_field().kind());
            json!({"type": "object", "additionalProperties": values})
        } else if field.is_list() {
            json!({"type": "array", "items": self.value(&kind)})
        } else {
            self.value(&kind)
        };
        let mut description = comment(&field.parent_file(), field.path());
        if let Some(oneof) = field.containing_oneof().filter(|it| it.fields().len() > 1) {
            let names: Vec<String> = oneof.fields().map(|it| it.json_name().to_owned()).collect();
            description = format!("{description} At most one of {} is set.", names.join(", "));
        }
        described(schema, description.trim())
    }

    fn value(&mut self, kind: &Kind) -> Value {
        match kind {
            Kind::Bool => json!({"type": "boolean"}),
            Kind::String => json!({"type": "string"}),
            Kind::Bytes => json!({"type": "string", "format": "byte", "contentEncoding": "base64"}),
            Kind::Double | Kind::Float => json!({"type": "number"}),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => {
                json!({"type": "integer", "format": "int32", "minimum": i32::MIN, "maximum": i32::MAX})
            }
            Kind::Uint32 | Kind::Fixed32 => {
                json!({"type": "integer", "format": "int64", "minimum": 0, "maximum": u32::MAX})
            }
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
                json!({"type": "string", "format": "int64", "pattern": "^-?[0-9]{1,19}$"})
            }
            Kind::Uint64 | Kind::Fixed64 => {
                json!({"type": "string", "format": "uint64", "pattern": "^[0-9]{1,20}$"})
            }
            Kind::Enum(descriptor) => self.enumeration(descriptor),
            Kind::Message(descriptor) => self.message(descriptor),
        }
    }

    fn enumeration(&mut self, descriptor: &EnumDescriptor) -> Value {
        self.0.entry(descriptor.full_name()).or_insert_with(|| {
            let file = descriptor.parent_file();
            let mut names = Vec::new();
            let mut lines = vec![comment(&file, descriptor.path())];
            for value in descriptor.values() {
                names.push(value.name().to_owned());
                let text = comment(&file, value.path());
                if !text.is_empty() {
                    lines.push(format!("- `{}`: {text}", value.name()));
                }
            }
            described(json!({"type": "string", "enum": names}), lines.join("\n").trim())
        });
        reference(descriptor.full_name())
    }
}

/// The types of `google.protobuf` that the API uses and whose JSON is not an object of their fields.
fn well_known(name: &str) -> Option<Value> {
    Some(match name.strip_prefix("google.protobuf.")? {
        "Timestamp" => json!({"type": "string", "format": "date-time"}),
        "Duration" => {
            json!({"type": "string", "pattern": r"^-?[0-9]{1,12}(\.[0-9]{1,9})?s$", "examples": ["90s"]})
        }
        "Struct" => json!({"type": "object"}),
        _ => return None,
    })
}

pub(super) fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// Adds a description, unless it is empty.
pub(super) fn described(mut item: Value, description: &str) -> Value {
    if !description.is_empty()
        && let Some(object) = item.as_object_mut()
    {
        object.insert("description".to_owned(), description.into());
    }
    item
}

/// The comment of the item at `path` of a file, in one line.
pub(super) fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let locations = file.file_descriptor_proto().source_code_info.iter();
    let location = locations.flat_map(|it| &it.location).find(|it| it.path == path);
    let text =
        location.and_then(|it| it.leading_comments.as_ref().or(it.trailing_comments.as_ref()));
    text.map_or_default(|text| text.split_whitespace().collect::<Vec<_>>().join(" "))
}
