//! The calls of generated clients.

use prost::Message;
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Body as HttpBody, StdError};
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::codec::{Encoded, decode, encode};

/// Sends one message and receives one.
pub async fn unary<T, Q, R>(
    grpc: &mut Grpc<T>,
    request: Request<Q>,
    path: PathAndQuery,
    codec: Encoded,
) -> Result<Response<R>, Status>
where
    T: GrpcService<Body>,
    T::ResponseBody: HttpBody + Send + 'static,
    <T::ResponseBody as HttpBody>::Error: Into<StdError>,
    Q: Message,
    R: Message + Default,
{
    let (metadata, extensions, message) = request.into_parts();
    let request = Request::from_parts(metadata, extensions, encode(&message));

    let (metadata, bytes, extensions) = grpc.unary(request, path, codec).await?.into_parts();
    Ok(Response::from_parts(metadata, decode(&bytes)?, extensions))
}

/// Sends one message and receives a stream. The stream decodes its messages itself, so this needs a
/// codec for their type. Only a few RPCs have streams.
pub async fn server_streaming<T, Q, R>(
    grpc: &mut Grpc<T>,
    request: Request<Q>,
    path: PathAndQuery,
    _: Encoded,
) -> Result<Response<Streaming<R>>, Status>
where
    T: GrpcService<Body>,
    T::ResponseBody: HttpBody + Send + 'static,
    <T::ResponseBody as HttpBody>::Error: Into<StdError>,
    Q: Message + 'static,
    R: Message + Default + 'static,
{
    grpc.server_streaming(request, path, ProstCodec::default()).await
}
