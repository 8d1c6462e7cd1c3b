//! The RPCs with their descriptors.

use std::sync::LazyLock;

use muster_state::rpcs::{RPCS, Rpc};
use prost_reflect::{DescriptorError, DescriptorPool, MethodDescriptor};

use super::PREFIX;

pub(super) struct Method {
    pub(super) rpc: &'static Rpc,
    pub(super) descriptor: MethodDescriptor,
}

impl Method {
    pub(super) fn url_path(&self) -> String {
        format!("{PREFIX}{}", self.rpc.path)
    }
}

pub(super) fn all() -> &'static [Method] {
    static METHODS: LazyLock<Vec<Method>> = LazyLock::new(|| {
        load().unwrap_or_else(|error| {
            tracing::error!(%error, "the JSON API has no methods: invalid descriptors");
            Vec::new()
        })
    });
    &METHODS
}

/// Finds a method by its gRPC path.
pub(super) fn find(path: &str) -> Option<&'static Method> {
    all().iter().find(|method| method.rpc.path == path)
}

fn load() -> Result<Vec<Method>, DescriptorError> {
    let mut pool = DescriptorPool::decode(muster_proto::DESCRIPTORS)?;
    pool.decode_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)?;
    let method = |rpc: &'static Rpc| {
        let (service, name) = rpc.path.strip_prefix('/')?.split_once('/')?;
        let descriptor =
            pool.get_service_by_name(service)?.methods().find(|it| it.name() == name)?;
        Some(Method { rpc, descriptor })
    };
    Ok(RPCS.iter().filter_map(method).collect())
}
