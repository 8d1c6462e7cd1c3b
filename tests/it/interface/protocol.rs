//! RPCs and their messages.

use prost::Message as _;
use prost_types::field_descriptor_proto::Label;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, FileDescriptorSet};

use super::list::List;

fn files(descriptors: &[u8]) -> Vec<FileDescriptorProto> {
    FileDescriptorSet::decode(descriptors).unwrap().file
}

fn add_types(
    list: &mut List,
    scope: &str,
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        for field in &message.field {
            let scalar = field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase();
            let kind = field.type_name().strip_prefix('.').unwrap_or(&scalar);
            let repeated = if field.label() == Label::Repeated { "[]" } else { "" };
            let properties = [field.number().to_string(), format!("{kind}{repeated}")];
            list.add(&format!("field {name}.{}", field.name()), properties);
        }
        add_types(list, &name, &message.nested_type, &message.enum_type);
    }
    for kind in enums {
        for value in &kind.value {
            let item = format!("value {scope}.{}.{}", kind.name(), value.name());
            list.add(&item, [value.number().to_string()]);
        }
    }
}

#[test]
fn rpcs_and_their_fields_stay() {
    let mut list = List::default();
    let typed = |is_stream: bool, name: &str| {
        format!("{}{}", name.trim_start_matches('.'), if is_stream { "[]" } else { "" })
    };
    for file in files(muster_proto::DESCRIPTORS) {
        let package = file.package();
        if package == "google.protobuf" {
            continue;
        }
        add_types(&mut list, package, &file.message_type, &file.enum_type);
        for service in &file.service {
            for method in &service.method {
                let request = typed(method.client_streaming(), method.input_type());
                let response = typed(method.server_streaming(), method.output_type());
                let item = format!("rpc {package}.{}/{}", service.name(), method.name());
                list.add(&item, [format!("{request}->{response}")]);
            }
        }
    }
    let legend = "Fields with number and type, RPCs with request and response, and values of \
                  enums. [] is a list or a stream.";
    list.assert_keeps("rpcs", legend);
}
