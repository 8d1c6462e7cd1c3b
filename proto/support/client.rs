//! The calls of generated clients.

use prost::Message;
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Body as HttpBody, StdError};
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::codec::{Encoded, decode, encode};

/// What carries the requests of a client, such as a channel.
pub trait Transport:
    GrpcService<Body, ResponseBody: HttpBody<Error: Into<StdError>> + Send + 'static>
{
}

impl<T> Transport for T where
    T: GrpcService<Body, ResponseBody: HttpBody<Error: Into<StdError>> + Send + 'static>
{
}

/// Sends one message and receives one.
pub async fn unary<R: Message + Default>(
    grpc: &mut Grpc<impl Transport>,
    request: Request<impl Message>,
    path: &'static str,
) -> Result<Response<R>, Status> {
    let request = request.map(|message| encode(&message));
    let path = PathAndQuery::from_static(path);

    wait_until_ready(grpc).await?;
    let (metadata, bytes, extensions) = grpc.unary(request, path, Encoded).await?.into_parts();
    Ok(Response::from_parts(metadata, decode(&bytes)?, extensions))
}

/// Sends one message and receives a stream. The stream decodes its messages itself, so this needs a
/// codec for their type. Only a few RPCs have streams.
pub async fn server_streaming<R: Message + Default + 'static>(
    grpc: &mut Grpc<impl Transport>,
    request: Request<impl Message + 'static>,
    path: &'static str,
) -> Result<Response<Streaming<R>>, Status> {
    wait_until_ready(grpc).await?;
    grpc.server_streaming(request, PathAndQuery::from_static(path), ProstCodec::default()).await
}

/// Fails with the code and the text of tonic's own clients.
async fn wait_until_ready(grpc: &mut Grpc<impl Transport>) -> Result<(), Status> {
    let ready = grpc.ready().await;
    ready.map_err(|error| Status::unknown(format!("Service was not ready: {}", error.into())))
}
