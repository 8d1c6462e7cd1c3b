//! `docs/reference/api.md`.

use std::collections::BTreeMap;

use expect_test::expect_file;
use muster_state::access::AccessRule;
use muster_state::rpcs;
use muster_state::rpcs::{AuditPolicy, RPCS};
use prost::Message as _;
use prost_types::field_descriptor_proto::Label;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet};

use super::{paragraph, table};

const INTRODUCTION: &str = "\
# gRPC API

All RPCs of a replica, and the messages of Muster's own package, `muster.v1`. The other packages have
[Pachyderm's messages](clients.md#differences-from-pachyderm). This page is generated from the files in
[`proto/proto`](../../proto/proto) and from `src/state/rpcs.rs`. Tools such as `grpcurl` get the same definitions by
server reflection.

A caller sends its token in the metadata `authn-token`. The column *access* says what the caller needs:

| access | while auth is active | while auth is not active |
| --- | --- | --- |
| open | no token; the request may contain another secret | the same |
| token | any valid token | the RPC fails |
| `PERMISSION` | a [role](../guides/security.md#authorization) with this permission on the server | the RPC fails |
| …, if auth is active | the token or the permission | nothing |

The column *audit* says which calls the audit log records:

| audit | recorded calls |
| --- | --- |
| denials | only calls that are denied |
| all | also successful calls, before the response |
| all, deferred | also successful calls, within a second |
";

const OWN_PACKAGE: &str = "muster.v1";

/// The descriptors of the standard health service have no comments.
const HEALTH_COMMENTS: [(&str, &str); 3] = [
    ("Health", "The standard health service of gRPC, for load balancers."),
    ("Check", "Returns whether this replica is ready."),
    ("Watch", "Returns whether this replica is ready, and then each change."),
];

/// The numbers of the fields of `descriptor.proto` that make up the path of a comment.
const MESSAGE: i32 = 4;
const ENUM: i32 = 5;
const SERVICE: i32 = 6;
const NESTED_MESSAGE: i32 = 3;
/// A field of a message, a value of an enum, or a method of a service.
const MEMBER: i32 = 2;

/// An element of a file, such as a message or one of its fields.
struct Element<'a> {
    file: &'a FileDescriptorProto,
    path: Vec<i32>,
}

impl<'a> Element<'a> {
    fn root(file: &'a FileDescriptorProto) -> Self {
        Element { file, path: Vec::new() }
    }

    fn children<T>(&self, field: i32, items: &'a [T]) -> Vec<(Element<'a>, &'a T)> {
        let child = |at| Element { file: self.file, path: [&self.path[..], &[field, at]].concat() };
        (0..).map(child).zip(items).collect()
    }

    fn comment(&self) -> String {
        let mut locations = self.file.source_code_info.iter().flat_map(|info| &info.location);
        let location = locations.find(|location| location.path == self.path);
        location.map_or("", |location| location.leading_comments()).trim().to_owned()
    }
}

/// The messages and enums of [`OWN_PACKAGE`] that have a section, by name.
type Types<'a> = BTreeMap<String, Type<'a>>;

enum Type<'a> {
    Message(Element<'a>, &'a DescriptorProto),
    Enum(Element<'a>, &'a prost_types::EnumDescriptorProto),
}

fn add_messages<'a>(
    types: &mut Types<'a>,
    prefix: &str,
    messages: Vec<(Element<'a>, &'a DescriptorProto)>,
) {
    for (element, message) in messages {
        let name = format!("{prefix}{}", message.name());
        let nested = element.children(NESTED_MESSAGE, &message.nested_type);
        add_messages(types, &format!("{name}."), nested);
        if !message.field.is_empty() && !is_map_entry(message) {
            types.insert(name, Type::Message(element, message));
        }
    }
}

fn is_map_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(prost_types::MessageOptions::map_entry)
}

/// A link to the section of a type, or only its name if it has none.
fn link(types: &Types<'_>, full_name: &str) -> String {
    let name = full_name.trim_start_matches('.');
    match name.strip_prefix(&format!("{OWN_PACKAGE}.")) {
        Some(own) if types.contains_key(own) => format!("[{own}](#{})", anchor(own)),
        own => own.unwrap_or(name).trim_start_matches("google.protobuf.").to_owned(),
    }
}

fn anchor(heading: &str) -> String {
    heading.replace('.', "").to_lowercase()
}

fn field_type(
    types: &Types<'_>,
    message: &DescriptorProto,
    field: &FieldDescriptorProto,
) -> String {
    let name = |field: &FieldDescriptorProto| match &field.type_name {
        Some(name) => link(types, name),
        None => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
    };
    let mut entries = message.nested_type.iter().filter(|it| is_map_entry(it));
    match entries.find(|it| field.type_name().ends_with(&format!(".{}", it.name()))) {
        Some(entry) => format!("map from {} to {}", name(&entry.field[0]), name(&entry.field[1])),
        None if field.label() == Label::Repeated => format!("repeated {}", name(field)),
        None if field.proto3_optional() => format!("optional {}", name(field)),
        None => name(field),
    }
}

fn type_section(types: &Types<'_>, name: &str) -> String {
    let (element, members) = match &types[name] {
        Type::Message(element, message) => {
            let rows = element.children(MEMBER, &message.field).into_iter().map(|(at, field)| {
                [format!("`{}`", field.name()), field_type(types, message, field), at.comment()]
            });
            (element, table(["field", "type", "meaning"], rows))
        }
        Type::Enum(element, kind) => {
            let values = element.children(MEMBER, &kind.value).into_iter();
            let rows = values.map(|(at, value)| [format!("`{}`", value.name()), at.comment()]);
            (element, table(["value", "meaning"], rows))
        }
    };
    format!("\n### {name}\n{}{members}", paragraph(&element.comment()))
}

fn access(rule: AccessRule) -> String {
    match rule {
        AccessRule::Open => "open".to_owned(),
        AccessRule::Token => "token".to_owned(),
        AccessRule::TokenIfAuthOn => "token, if auth is active".to_owned(),
        AccessRule::Permission(it) => format!("`{}`", it.as_str_name()),
        AccessRule::View(it) => {
            format!("`{}` or the role `fleetViewer`, if auth is active", it.as_str_name())
        }
        AccessRule::Respond(it) => {
            format!("`{}` or the role `onCall`, if auth is active", it.as_str_name())
        }
        AccessRule::PermissionIfAuthOn(it) => format!("`{}`, if auth is active", it.as_str_name()),
        AccessRule::Internal => panic!("no caller may use this RPC"),
    }
}

fn audit(policy: AuditPolicy) -> &'static str {
    match policy {
        AuditPolicy::Denials => "denials",
        AuditPolicy::Always => "all",
        AuditPolicy::Deferred => "all, deferred",
    }
}

/// The sections of a file's services, with their full names.
fn service_sections(types: &Types<'_>, file: &FileDescriptorProto) -> Vec<(String, String)> {
    let purpose = |element: &Element<'_>, name: &str| {
        let comment = match HEALTH_COMMENTS.iter().find(|(it, _)| *it == name) {
            Some((_, comment)) if file.package() == "grpc.health.v1" => (*comment).to_owned(),
            _ => element.comment(),
        };
        assert_ne!(comment, "", "{name} in {} needs a comment", file.name());
        comment
    };
    let services = Element::root(file).children(SERVICE, &file.service).into_iter();
    let sections = services.map(|(element, service)| {
        let name = format!("{}.{}", file.package(), service.name());
        let rows = element.children(MEMBER, &service.method).into_iter().map(|(at, method)| {
            let rpc = rpcs::find(&format!("/{name}/{}", method.name())).unwrap();
            let mut text = purpose(&at, method.name());
            if file.package() == OWN_PACKAGE {
                let stream = if method.server_streaming() { "stream of " } else { "" };
                let [request, response] =
                    [method.input_type(), method.output_type()].map(|it| link(types, it));
                text = format!("{text} {request} → {stream}{response}");
            }
            [format!("`{}`", method.name()), text, access(rpc.access), audit(rpc.audit).to_owned()]
        });
        let rows = table(["RPC", "purpose", "access", "audit"], rows);
        let text = format!("\n### {name}\n{}{rows}", paragraph(&purpose(&element, service.name())));
        (name, text)
    });
    sections.collect()
}

#[test]
fn the_reference_of_the_api_is_up_to_date() {
    let files: Vec<_> = [muster_proto::DESCRIPTORS, tonic_health::pb::FILE_DESCRIPTOR_SET]
        .into_iter()
        .flat_map(|set| FileDescriptorSet::decode(set).unwrap().file)
        .collect();
    let mut types = Types::new();
    for file in files.iter().filter(|file| file.package() == OWN_PACKAGE) {
        let root = Element::root(file);
        add_messages(&mut types, "", root.children(MESSAGE, &file.message_type));
        for (element, kind) in root.children(ENUM, &file.enum_type) {
            types.insert(kind.name().to_owned(), Type::Enum(element, kind));
        }
    }
    let services: BTreeMap<String, String> =
        files.iter().flat_map(|file| service_sections(&types, file)).collect();
    for rpc in RPCS {
        let (service, method) = rpc.path[1..].split_once('/').unwrap();
        assert!(services[service].contains(&format!("| `{method}` |")), "{}", rpc.path);
    }

    let links: Vec<_> = services.keys().map(|it| format!("[{it}](#{})", anchor(it))).collect();
    let mut page = format!("{INTRODUCTION}\n## Services\n{}", paragraph(&links.join(", ")));
    page.extend(services.into_values());
    page +=
        "\n## Messages of muster.v1\n\nA message of `muster.v1` without a section has no fields.\n";
    page.extend(types.keys().map(|name| type_section(&types, name)));
    expect_file!["../../../../docs/reference/api.md"].assert_eq(&page);
}
