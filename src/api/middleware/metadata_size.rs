//! Limits the size of a request's metadata. pachctl sends its whole command line in it, which may be
//! long. Muster only notes whether the program is pachd.

use muster_base::net::error_reason::ErrorReason;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request};
use tonic::metadata::MetadataMap;

/// All metadata while it is received, as HTTP/2 counts it.
pub(crate) const RECEIVED_BYTES_MAX: u32 = 256 * 1024;
/// The metadata that is kept during a request. A connection has up to a thousand requests.
const KEPT_BYTES_MAX: usize = 16 * 1024;
/// The size that HTTP/2 adds for each field.
const FIELD_OVERHEAD: usize = 32;
/// The key of pachctl's command line.
const COMMAND: &str = "command";
const PACHD: &str = "pachd";

/// Whether the request says that it comes from pachd. That proves nothing.
pub(crate) fn is_from_pachd(metadata: &MetadataMap) -> bool {
    metadata.get(COMMAND).is_some_and(|program| program == PACHD)
}

/// Removes the command line. Fails if the remaining metadata is too large.
pub(crate) fn limit(request: &mut Request<Body>) -> Result<(), Status> {
    let command = request.headers_mut().remove(COMMAND);
    let program = command.as_ref().and_then(|it| it.to_str().ok()?.split(' ').next());
    if program.and_then(|path| path.rsplit('/').next()) == Some(PACHD) {
        request.headers_mut().insert(COMMAND, HeaderValue::from_static(PACHD));
    }

    let fields = request.headers().iter();
    let fields: usize =
        fields.map(|(name, value)| name.as_str().len() + value.len() + FIELD_OVERHEAD).sum();
    let uri = request.uri();
    let path = uri.path_and_query().map_or(0, |path| path.as_str().len());
    if fields + path + uri.authority().map_or(0, |host| host.as_str().len()) > KEPT_BYTES_MAX {
        let text = format!("the metadata of the request has more than {KEPT_BYTES_MAX} bytes");
        return Err(ErrorReason::RequestTooLarge.attach_to(Status::resource_exhausted(text)));
    }
    Ok(())
}
