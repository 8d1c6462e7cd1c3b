//! Limits of the lists and texts in requests. They are checked on the encoded message, before it
//! is decoded: an empty name has two bytes on the wire, but needs many more in memory.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use muster_replica::CallError;
use muster_state::{limits, rejection};
use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use tonic::Status;

/// Items of a filter. They are looked up in a set, so their number hardly affects a search.
const FILTER_ITEMS_MAX: usize = 1024;

/// Items in all lists of a request that have no row in [`LISTS`], together.
const OTHER_ITEMS_MAX: usize = 1024;

/// Repeated fields with a limit of their own, the number of items that one request may have in it, and
/// their name in the error. Replicated rules may allow fewer.
#[rustfmt::skip]
const LISTS: &[(&str, usize, &str)] = &[
    (".auth_v2.AuthorizeRequest.permissions", 1024, "permissions"),
    (".auth_v2.ModifyMembersRequest.add", limits::MEMBERS_PER_COMMAND_MAX, "members"),
    (".auth_v2.ModifyMembersRequest.remove", limits::MEMBERS_PER_COMMAND_MAX, "members"),
    (".auth_v2.ModifyRoleBindingRequest.roles", limits::ROLES_PER_COMMAND_MAX, "roles"),
    (".auth_v2.OIDCConfig.scopes", limits::SCOPES_MAX, "scopes"),
    (".auth_v2.SetGroupsForUserRequest.groups", limits::GROUPS_PER_PRINCIPAL_MAX, "groups"),
    (".google.protobuf.ListValue.values", 16_384, "list items in a configuration"),
    (".google.protobuf.Struct.fields", 16_384, "keys in a configuration"),
    (".identity_v2.OIDCClient.redirect_uris", 16_384, "redirect URIs"),
    (".identity_v2.OIDCClient.trusted_peers", 16_384, "trusted peers"),
    (".muster.v1.AccessPolicy.principals", 1024, "principals"),
    (".muster.v1.AccessPolicy.roles", limits::ROLES_PER_COMMAND_MAX, "roles"),
    (".muster.v1.AcknowledgeIncidentsRequest.ids", limits::INCIDENTS_PER_COMMAND_MAX, "incidents"),
    (".muster.v1.ClientSettings.post_logout_redirect_uris", 1024, "redirect URIs"),
    (".muster.v1.ClientUpdate.redirect_uris", 16_384, "redirect URIs"),
    (".muster.v1.ClusterFilter.ids", 65_536, "IDs in a filter"),
    (".muster.v1.ClusterFilter.regions", FILTER_ITEMS_MAX, "regions in a filter"),
    (".muster.v1.ClusterFilter.states", FILTER_ITEMS_MAX, "states in a filter"),
    (".muster.v1.ClusterFilter.tiers", FILTER_ITEMS_MAX, "tiers in a filter"),
    (".muster.v1.Configuration.reported", 32_768, "reported attributes"),
    (".muster.v1.Configuration.secrets", 4096, "secrets"),
    (".muster.v1.Configuration.sections", 16, "sections"),
    (".muster.v1.ConfigureClientRequest.fields", 16, "fields"),
    (".muster.v1.EndSilenceRequest.clusters", 65_536, "IDs of a silence"),
    (".muster.v1.EnrollClient.redirect_uris", 256, "redirect URIs"),
    (".muster.v1.EnrollClient.trusted_peers", 256, "trusted peers"),
    (".muster.v1.EnrollRequest.clients", limits::LINKED_CLIENTS_MAX, "clients of a cluster"),
    (".muster.v1.EnrollRequest.labels", limits::LABELS_MAX, "labels"),
    (".muster.v1.EnrollmentToken.labels", limits::LABELS_MAX, "labels"),
    (".muster.v1.EventsRequest.types", FILTER_ITEMS_MAX, "event types in a filter"),
    (".muster.v1.ExportConfigurationRequest.sections", 16, "sections"),
    (".muster.v1.LeaderPreference.regions", 1024, "preferred regions"),
    (".muster.v1.ListAccessRequest.principals", FILTER_ITEMS_MAX, "principals in a filter"),
    (".muster.v1.ListAccessRequest.roles", FILTER_ITEMS_MAX, "roles in a filter"),
    (".muster.v1.MaintenanceWindow.clusters", FILTER_ITEMS_MAX, "IDs of a maintenance"),
    (".muster.v1.NotificationReceiver.email_to", limits::RECEIVER_RECIPIENTS_MAX, "recipients"),
    (".muster.v1.NotificationReceiver.regions", limits::RECEIVER_REGIONS_MAX, "regions of a receiver"),
    (".muster.v1.NotificationReceiver.urls", limits::RECEIVER_URLS_MAX, "URLs of a receiver"),
    (".muster.v1.PlanRequest.steps", 4096, "steps"),
    (".muster.v1.PromoteRequest.ids", 1024, "replicas"),
    (".muster.v1.ReceiverCredentials.headers", 32, "headers of a receiver"),
    (".muster.v1.RemoveRequest.ids", 1024, "replicas"),
    (".muster.v1.RevokeSessionsRequest.ids", limits::SESSIONS_ENDED_AT_ONCE_MAX, "sessions"),
    (".muster.v1.ServerRoles.roles", 64, "roles"),
    (".muster.v1.SetAttributesRequest.remove_labels", 1024, "labels to remove"),
    (".muster.v1.SetAttributesRequest.set_labels", limits::LABELS_MAX, "labels"),
    (".muster.v1.SetSilenceRequest.add_clusters", 65_536, "IDs of a silence"),
    (".muster.v1.SetSilenceRequest.clusters", 65_536, "IDs of a silence"),
    (".muster.v1.SetSilenceRequest.remove_clusters", 65_536, "IDs of a silence"),
    (".muster.v1.SyncReport.bound_roles", 1024, "roles in a report"),
    (".muster.v1.SyncReport.drift", 1024, "differences in a report"),
    (".muster.v1.SyncReport.locked_users", 1024, "locked users in a report"),
];

/// Bytes of each text that has no row in [`TEXTS`]. Replicated rules have lower limits for the
/// texts that they store.
const TEXT_BYTES_MAX: usize = limits::REQUEST_BYTES_MAX;

/// Texts with another limit in bytes. No cluster or record could match a longer search text.
const TEXTS: &[(&str, usize)] = &[
    // The configuration is stored without its white space.
    (".identity_v2.IDPConnector.jsonConfig", 256 << 10),
    (".muster.v1.ClusterFilter.text", limits::TEXT_BYTES_MAX),
    (".muster.v1.ClusterFilter.version", limits::TEXT_BYTES_MAX),
    (".muster.v1.ConfigurationSection.json", muster_state::rpcs::FILES),
    (".muster.v1.EventsRequest.cluster", limits::TEXT_BYTES_MAX),
    (".muster.v1.ListAuditRequest.principal", limits::TEXT_BYTES_MAX),
    (".muster.v1.ListAuditRequest.request_id", limits::TEXT_BYTES_MAX),
    (".muster.v1.ListAuditRequest.resource", limits::TEXT_BYTES_MAX),
    (".muster.v1.ListAuditRequest.rpc", limits::TEXT_BYTES_MAX),
    (".muster.v1.ListIncidentsRequest.cluster", limits::TEXT_BYTES_MAX),
    (".muster.v1.ListRequest.id_prefix", limits::TEXT_BYTES_MAX),
    (".muster.v1.ReportRequest.id_prefix", limits::TEXT_BYTES_MAX),
];

/// Fields of all kinds, also unknown ones and repetitions of single ones: more than the longest lists
/// need, and decoded in milliseconds.
const FIELDS_MAX: usize = 1 << 17;

/// The decoder rejects messages that are nested more deeply.
const DEPTH_MAX: usize = 100;

/// The messages of the API with the limits of their fields.
#[derive(Debug, Default)]
pub(crate) struct FieldLimits {
    /// The position of the request in `messages` by the path of the method.
    requests: BTreeMap<String, usize>,
    messages: Vec<MessageFields>,
}

#[derive(Debug)]
struct MessageFields {
    name: String,
    by_number: BTreeMap<u32, Field>,
}

#[derive(Debug)]
struct Field {
    name: String,
    content: Content,
    is_repeated: bool,
    /// The index of the field's row in [`LISTS`].
    list: Option<usize>,
}

#[derive(Debug)]
enum Content {
    Number,
    Text {
        bytes_max: usize,
    },
    /// The position of the field's type among all messages.
    Message(usize),
}

/// What a whole request has: the decoder merges the lists of a message that occurs several times.
struct ItemCounts {
    /// For each row of [`LISTS`].
    lists: [usize; LISTS.len()],
    other_lists: usize,
    fields: usize,
}

impl FieldLimits {
    pub(crate) fn of_api() -> &'static FieldLimits {
        static API: LazyLock<FieldLimits> =
            LazyLock::new(|| FieldLimits::new(muster_proto::DESCRIPTORS));
        &API
    }

    fn new(descriptors: &[u8]) -> FieldLimits {
        let files = FileDescriptorSet::decode(descriptors).unwrap_or_default().file;
        let mut all = Vec::new();
        for file in &files {
            add_messages(&format!(".{}", file.package()), &file.message_type, &mut all);
        }
        let positions: BTreeMap<&str, usize> =
            all.iter().map(|(name, _)| name.as_str()).zip(0..).collect();

        let mut limits = FieldLimits::default();
        for (name, message) in &all {
            let fields = message
                .field
                .iter()
                .map(|field| (field.number().unsigned_abs(), Field::new(name, field, &positions)));
            limits.messages.push(MessageFields { name: name.clone(), by_number: fields.collect() });
        }

        for file in &files {
            for service in &file.service {
                for method in &service.method {
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    if let Some(position) = positions.get(method.input_type()) {
                        limits.requests.insert(path, *position);
                    }
                }
            }
        }
        limits
    }

    /// Checks the encoded request of the method `path`. Malformed messages pass: the decoder rejects
    /// them at the same position.
    pub(crate) fn check(&self, path: &str, message: &[u8]) -> Result<(), Status> {
        let Some(position) = self.requests.get(path) else { return Ok(()) };
        let mut counts = ItemCounts { lists: [0; LISTS.len()], other_lists: 0, fields: 0 };
        self.check_message(*position, message, 0, &mut counts)
    }

    /// The name of what the encoded request of the method `path` is about, for the record of its refusal.
    pub(crate) fn target(&self, path: &str, message: &[u8]) -> Option<String> {
        self.target_in(*self.requests.get(path)?, message, 0)
    }

    fn target_in(&self, position: usize, mut message: &[u8], depth: usize) -> Option<String> {
        const NAMES: [&str; 9] =
            ["name", "id", "ids", "user", "username", "principal", "robot", "cluster", "connector"];
        let fields = self.messages.get(position)?;
        while let Some((number, bytes)) = next_field(&mut message) {
            let Some((field, bytes)) = fields.by_number.get(&number).zip(bytes) else { continue };
            let found = match field.content {
                Content::Text { .. } if NAMES.contains(&field.name.as_str()) => {
                    str::from_utf8(bytes).ok().map(str::to_owned)
                }
                Content::Message(inner) if depth == 0 => self.target_in(inner, bytes, 1),
                Content::Text { .. } | Content::Message(_) | Content::Number => None,
            };
            if found.is_some() {
                return found;
            }
        }
        None
    }

    fn check_message(
        &self,
        position: usize,
        mut message: &[u8],
        depth: usize,
        counts: &mut ItemCounts,
    ) -> Result<(), Status> {
        if depth > DEPTH_MAX {
            return Ok(());
        }
        let Some(fields) = self.messages.get(position) else {
            return Ok(());
        };

        while let Some((number, bytes)) = next_field(&mut message) {
            counts.fields += 1;
            if counts.fields > FIELDS_MAX {
                return Err(CallError::Rejected(rejection::too_many("fields", FIELDS_MAX)).into());
            }

            let Some(field) = fields.by_number.get(&number) else { continue };
            field.count_items(bytes, counts)?;
            match (&field.content, bytes) {
                (Content::Text { bytes_max }, Some(text)) if text.len() > *bytes_max => {
                    let text = format!("{} is longer than {bytes_max} bytes", field.name);
                    return Err(Status::invalid_argument(text));
                }
                (Content::Message(position), Some(inner)) => {
                    let outer = counts.lists;
                    self.check_message(*position, inner, depth + 1, counts)?;
                    // Each item has lists of its own, except in a configuration, which can be nested.
                    if field.is_repeated && !fields.name.starts_with(".google.") {
                        counts.lists = outer;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Adds `messages` and those nested in them, with their full names.
fn add_messages<'a>(
    scope: &str,
    messages: &'a [DescriptorProto],
    all: &mut Vec<(String, &'a DescriptorProto)>,
) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        add_messages(&name, &message.nested_type, all);
        all.push((name, message));
    }
}

impl Field {
    fn new(
        message: &str,
        field: &FieldDescriptorProto,
        positions: &BTreeMap<&str, usize>,
    ) -> Field {
        let path = format!("{message}.{}", field.name());
        let content = if let Some(at) = positions.get(field.type_name()) {
            Content::Message(*at)
        } else if matches!(field.r#type(), Type::String | Type::Bytes) {
            let row = TEXTS.iter().find(|(known, _)| *known == path);
            Content::Text { bytes_max: row.map_or(TEXT_BYTES_MAX, |(_, bytes_max)| *bytes_max) }
        } else {
            Content::Number
        };
        Field {
            name: field.name().to_owned(),
            content,
            is_repeated: field.label() == Label::Repeated,
            list: LISTS.iter().position(|(known, ..)| *known == path),
        }
    }

    /// Counts one occurrence of the field; `bytes` as in [`next_field`].
    fn count_items(&self, bytes: Option<&[u8]>, counts: &mut ItemCounts) -> Result<(), Status> {
        if !self.is_repeated {
            return Ok(());
        }
        let row = self.list.and_then(|row| Some((LISTS.get(row)?, counts.lists.get_mut(row)?)));
        let ((_, items_max, items), count) =
            row.unwrap_or((&("", OTHER_ITEMS_MAX, "list items"), &mut counts.other_lists));

        *count += match (&self.content, bytes) {
            // A packed list, in which each number ends with a byte below 128.
            (Content::Number, Some(packed)) => packed.iter().filter(|it| it.is_ascii()).count(),
            _ => 1,
        };
        if *count > *items_max {
            return Err(CallError::Rejected(rejection::too_many(items, *items_max)).into());
        }
        Ok(())
    }
}

/// The number of the next field, and its bytes if it has a length. `None` at the end of the message
/// or at a malformed field.
fn next_field<'a>(message: &mut &'a [u8]) -> Option<(u32, Option<&'a [u8]>)> {
    if message.is_empty() {
        return None;
    }
    let (number, wire_type) = decode_key(message).ok()?;
    if wire_type != WireType::LengthDelimited {
        skip_field(wire_type, number, message, DecodeContext::default()).ok()?;
        return Some((number, None));
    }
    let length = usize::try_from(decode_varint(message).ok()?).ok()?;
    let (bytes, rest) = message.split_at_checked(length)?;
    *message = rest;
    Some((number, Some(bytes)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use muster_pachyderm::auth_v2::{AuthorizeRequest, ModifyMembersRequest};
    use muster_proto::v1::{ClusterFilter, ListRequest};
    use muster_state::rpcs;

    use super::*;

    /// Each field that a request can contain, by its full name.
    fn request_fields() -> BTreeMap<String, &'static Field> {
        let api = FieldLimits::of_api();
        let (mut open, mut seen): (Vec<&usize>, _) =
            (api.requests.values().collect(), BTreeSet::new());
        let mut fields = BTreeMap::new();
        while let Some(message) = open.pop() {
            let message = &api.messages[*message];
            for field in message.by_number.values() {
                fields.insert(format!("{}.{}", message.name, field.name), field);
                if let Content::Message(inner) = &field.content
                    && seen.insert(inner)
                {
                    open.push(inner);
                }
            }
        }
        fields
    }

    fn error(path: &str, message: &[u8]) -> Option<String> {
        FieldLimits::of_api().check(path, message).err().map(|status| status.message().to_owned())
    }

    fn list(filter: ClusterFilter) -> Vec<u8> {
        ListRequest { filter: Some(filter), ..ListRequest::default() }.encode_to_vec()
    }

    const LIST: &str = "/muster.v1.Fleet/List";

    #[test]
    fn each_limit_is_for_a_field_of_a_request() {
        let fields = request_fields();
        for (name, ..) in LISTS {
            assert!(fields[*name].is_repeated, "{name}");
        }
        for (name, _) in TEXTS {
            assert!(matches!(fields[*name].content, Content::Text { .. }), "{name}");
        }
    }

    #[test]
    fn the_limits_of_lists_are_inclusive() {
        let regions =
            |count| list(ClusterFilter { regions: vec![String::new(); count], ..<_>::default() });
        assert_eq!(error(LIST, &regions(1024)), None);
        let too_many = "the maximum of 1024 regions in a filter is reached";
        assert_eq!(error(LIST, &regions(1025)).unwrap(), too_many);
        assert_eq!(error(LIST, &regions(513).repeat(2)).unwrap(), too_many, "merged messages");

        let permissions = |count| {
            AuthorizeRequest { permissions: vec![300; count], resource: None }.encode_to_vec()
        };
        assert_eq!(error("/auth_v2.API/Authorize", &permissions(1024)), None);
        assert!(error("/auth_v2.API/Authorize", &permissions(1025)).is_some());
    }

    #[test]
    fn the_limits_of_texts_are_inclusive() {
        let text = |bytes| list(ClusterFilter { text: "x".repeat(bytes), ..<_>::default() });
        assert_eq!(error(LIST, &text(4096)), None);
        assert_eq!(error(LIST, &text(4097)).unwrap(), "text is longer than 4096 bytes");
        let id = list(ClusterFilter { ids: vec!["x".repeat(65_537)], ..<_>::default() });
        assert_eq!(error(LIST, &id).unwrap(), "ids is longer than 65536 bytes");
    }

    #[test]
    fn the_maximum_number_of_members_fits_into_a_request() {
        let add = vec!["x".repeat(limits::PRINCIPAL_BYTES_MAX); limits::MEMBERS_PER_COMMAND_MAX];
        let request = ModifyMembersRequest { group: "g".to_owned(), add, remove: Vec::new() };
        let rpc = rpcs::find("/auth_v2.API/ModifyMembers").unwrap();
        assert!(request.encoded_len() <= rpc.bytes_max);
        assert_eq!(error(rpc.path, &request.encode_to_vec()), None);
    }

    #[test]
    fn unknown_and_repeated_single_fields_are_limited() {
        for field in [[0x0a, 0], [0x78, 0]] {
            assert_eq!(error(LIST, &field.repeat(FIELDS_MAX)), None);
            assert!(error(LIST, &field.repeat(FIELDS_MAX + 1)).is_some());
        }
    }

    #[test]
    fn malformed_messages_are_left_to_the_decoder() {
        assert_eq!(error(LIST, &[0xff; 100]), None);
        assert_eq!(error(LIST, &[0x22, 0x7f, 0]), None);
    }
}
