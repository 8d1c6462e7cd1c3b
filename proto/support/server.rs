//! The calls of generated servers.

use std::future::ready;

use futures::TryFutureExt as _;
use prost::Message;
use prost::bytes::Bytes;
use tonic::body::Body;
use tonic::codegen::tokio_stream::StreamExt as _;
use tonic::codegen::{Body as HttpBody, BoxFuture, BoxStream, StdError, http};
use tonic::metadata::MetadataMap;
use tonic::server::{Grpc, ServerStreamingService, UnaryService};
use tonic::{Request, Response, Status};

use crate::codec::{Encoded, decode, encode};
use crate::single_message;

/// Receives one message, and responds with one.
pub fn unary<S, Q, B>(
    mut service: S,
    request: http::Request<B>,
) -> impl Future<Output = http::Response<Body>>
where
    S: UnaryService<Q>,
    S::Response: Message,
    Q: Message + Default,
    B: HttpBody<Error: Into<StdError>>,
{
    let (http::request::Parts { headers, extensions, .. }, body) = request.into_parts();
    let call = async move {
        let message = decode(&single_message::receive(&headers, body).await?)?;
        let request = Request::from_parts(MetadataMap::from_headers(headers), extensions, message);
        single_message::respond(service.call(request).await?)
    };
    call.unwrap_or_else(Status::into_http)
}

/// Receives one message, and responds with a stream.
pub fn server_streaming<S, Q, B>(
    grpc: &mut Grpc<Encoded>,
    mut service: S,
    request: http::Request<B>,
) -> impl Future<Output = http::Response<Body>>
where
    S: ServerStreamingService<Q> + Send + 'static,
    S::Response: Message,
    S::ResponseStream: Send + 'static,
    S::Future: Send + 'static,
    Q: Message + Default,
    B: HttpBody + Send + 'static,
    B::Error: Into<StdError> + Send,
{
    let method = StreamingMethod(Box::new(move |request| {
        let responding = service.call(decode_request(request)?);
        Ok(Box::pin(async {
            let (metadata, messages, extensions) = responding.await?.into_parts();
            let encoded: BoxStream<Bytes> = Box::pin(messages.map(|message| Ok(encode(&message?))));
            Ok(Response::from_parts(metadata, encoded, extensions))
        }))
    }));
    grpc.server_streaming(method, request)
}

fn decode_request<Q: Message + Default>(request: Request<Bytes>) -> Result<Request<Q>, Status> {
    let (metadata, extensions, bytes) = request.into_parts();
    Ok(Request::from_parts(metadata, extensions, decode(&bytes)?))
}

type Responding = BoxFuture<Response<BoxStream<Bytes>>, Status>;

/// Fails if the request cannot be decoded.
type Handler = dyn FnMut(Request<Bytes>) -> Result<Responding, Status> + Send;

/// Any RPC that responds with a stream, without the types of its messages.
struct StreamingMethod(Box<Handler>);

impl ServerStreamingService<Bytes> for StreamingMethod {
    type Response = Bytes;
    type ResponseStream = BoxStream<Bytes>;
    type Future = Responding;

    fn call(&mut self, request: Request<Bytes>) -> Responding {
        match (self.0)(request) {
            Ok(responding) => responding,
            Err(status) => Box::pin(ready(Err(status))),
        }
    }
}
