//! Generates one command of each kind from the protobuf descriptors, including kinds that simulated
//! clients do not send. All fields are set, except the request id: commands with the same one would
//! count as retries.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};

use crate::load::commands::{START_SECONDS, digest_of_token};

const COMMAND: &str = ".muster.log.v1.Command";
/// Maximum nesting. The schema is less deep, except for recursive messages.
const MAX_DEPTH: u8 = 6;
/// Unix time after the start of a simulation, seconds.
const FUTURE_SECONDS: u64 = START_SECONDS.unsigned_abs() + (1 << 20);

/// An encoded command for each field of the command's `oneof`, in the order of the schema.
pub(super) fn one_command_per_kind() -> Vec<Bytes> {
    // The descriptors are built into this program.
    let Ok(set) = FileDescriptorSet::decode(muster_log::DESCRIPTORS) else { return Vec::new() };
    let schema = Schema::of(&set);
    let Some(command) = schema.messages.get(COMMAND) else { return Vec::new() };
    let (kinds, mut common): (Vec<_>, Vec<_>) =
        command.field.iter().partition(|it| is_oneof_field(it));
    common.retain(|field| field.name() != "request_id");
    let one = |kind: &FieldDescriptorProto| {
        let mut bytes = Vec::new();
        for field in common.iter().copied().chain([kind]) {
            schema.encode_field(field, 0, &mut bytes);
        }
        bytes.into()
    };
    kinds.into_iter().map(one).collect()
}

fn is_oneof_field(field: &FieldDescriptorProto) -> bool {
    field.oneof_index.is_some() && !field.proto3_optional()
}

/// Message types by full name, such as `.muster.log.v1.Command`.
struct Schema<'a> {
    messages: BTreeMap<String, &'a DescriptorProto>,
}

impl<'a> Schema<'a> {
    fn of(set: &'a FileDescriptorSet) -> Self {
        let mut schema = Self { messages: BTreeMap::new() };
        for file in &set.file {
            schema.add(&format!(".{}", file.package()), &file.message_type);
        }
        schema
    }

    fn add(&mut self, within: &str, messages: &'a [DescriptorProto]) {
        for message in messages {
            let name = format!("{within}.{}", message.name());
            self.add(&name, &message.nested_type);
            self.messages.insert(name, message);
        }
    }

    /// Sets all fields of a message. Of a `oneof` the last one counts: for the caller this is the
    /// server itself.
    fn encode_message(&self, message: &DescriptorProto, depth: u8) -> Vec<u8> {
        let mut bytes = Vec::new();
        if depth < MAX_DEPTH {
            for field in &message.field {
                self.encode_field(field, depth, &mut bytes);
            }
        }
        bytes
    }

    fn encode_field(&self, field: &FieldDescriptorProto, depth: u8, bytes: &mut Vec<u8>) {
        let number = field.number().unsigned_abs();
        let content = match field.r#type() {
            Type::Message => {
                let message = self.messages.get(field.type_name());
                message.map_or_default(|message| self.encode_message(message, depth + 1))
            }
            Type::String => text_value(field.name()).into(),
            Type::Bytes => digest_of_token(0).to_vec(),
            Type::Double | Type::Fixed64 | Type::Sfixed64 => {
                encode_key(number, WireType::SixtyFourBit, bytes);
                return bytes.extend(1_u64.to_le_bytes());
            }
            Type::Float | Type::Fixed32 | Type::Sfixed32 => {
                encode_key(number, WireType::ThirtyTwoBit, bytes);
                return bytes.extend(1_u32.to_le_bytes());
            }
            _ => {
                encode_key(number, WireType::Varint, bytes);
                return encode_varint(number_value(field.name()), bytes);
            }
        };

        encode_key(number, WireType::LengthDelimited, bytes);
        encode_varint(content.len() as u64, bytes);
        bytes.extend(content);
    }
}

fn text_value(name: &str) -> &str {
    match name {
        "subject" | "principal" | "user" | "username" => "user:a@example.com",
        "roles" => "clusterAdmin",
        // Ids of simulated clients.
        name if name == "id" || name.ends_with("_id") => "i0",
        name => name,
    }
}

/// A plausible value for a number field. Times are in the future.
fn number_value(name: &str) -> u64 {
    match name {
        "seconds" => FUTURE_SECONDS,
        name if name.starts_with("expires") => FUTURE_SECONDS * 1_000_000,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use muster_log::Command;

    use super::*;

    #[test]
    fn all_generated_commands_can_be_decoded() {
        let made = one_command_per_kind();
        let kinds: BTreeSet<String> = made
            .iter()
            .map(|bytes| {
                crate::corpus::samples::variant_name(
                    &Command::decode(bytes.clone()).unwrap().kind.unwrap(),
                )
            })
            .collect();
        assert!(kinds.len() == made.len() && made.len() >= 50, "{kinds:?}");
    }
}
