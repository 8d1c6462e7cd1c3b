//! Warnings for the administrator in the metadata of a response, as Pachyderm's messages have no
//! field for them.

use muster_base::net::metadata::WARNINGS;
use tonic::Response;
use tonic::metadata::MetadataValue;

/// All warnings of one response. Clients accept about 8 KiB of metadata.
const WARNING_BYTES_MAX: usize = 4096;

pub(super) fn with_warnings<T>(
    message: T,
    warnings: impl IntoIterator<Item = String>,
) -> Response<T> {
    let mut response = Response::new(message);
    let mut bytes_left = WARNING_BYTES_MAX;
    for warning in warnings {
        if let Some(left) = bytes_left.checked_sub(warning.len()) {
            bytes_left = left;
            let value = MetadataValue::from_bytes(warning.as_bytes());
            response.metadata_mut().append_bin(WARNINGS, value);
        }
    }
    response
}
