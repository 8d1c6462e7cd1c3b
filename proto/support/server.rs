//! The calls of generated servers.

use std::future::ready;

use prost::Message;
use prost::bytes::Bytes;
use tonic::body::Body;
use tonic::codegen::tokio_stream::StreamExt as _;
use tonic::codegen::{Body as HttpBody, BoxFuture, BoxStream, StdError, http};
use tonic::server::{Grpc, ServerStreamingService, UnaryService};
use tonic::{Request, Response, Status};

use crate::codec::{Encoded, decode, encode};

/// Receives one message, and responds with one.
pub fn unary<S, Q, B>(
    grpc: &mut Grpc<Encoded>,
    mut service: S,
    request: http::Request<B>,
) -> impl Future<Output = http::Response<Body>>
where
    S: UnaryService<Q> + Send + 'static,
    S::Response: Message,
    S::Future: Send + 'static,
    Q: Message + Default,
    B: HttpBody + Send + 'static,
    B::Error: Into<StdError> + Send,
{
    let method = Method(Box::new(move |request| {
        let responding = service.call(decode_request(request)?);
        Ok(Box::pin(async {
            let (metadata, message, extensions) = responding.await?.into_parts();
            Ok(Response::from_parts(metadata, encode(&message), extensions))
        }))
    }));
    grpc.unary(method, request)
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
    let method = Method(Box::new(move |request| {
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

type Responding<R> = BoxFuture<Response<R>, Status>;

/// Fails if the request cannot be decoded.
type Handler<R> = dyn FnMut(Request<Bytes>) -> Result<Responding<R>, Status> + Send;

/// Any RPC, without the types of its messages. `R` is one encoded message, or a stream of them.
struct Method<R>(Box<Handler<R>>);

impl<R: Send + 'static> Method<R> {
    fn respond(&mut self, request: Request<Bytes>) -> Responding<R> {
        match (self.0)(request) {
            Ok(responding) => responding,
            Err(status) => Box::pin(ready(Err(status))),
        }
    }
}

impl UnaryService<Bytes> for Method<Bytes> {
    type Response = Bytes;
    type Future = Responding<Bytes>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        self.respond(request)
    }
}

impl ServerStreamingService<Bytes> for Method<BoxStream<Bytes>> {
    type Response = Bytes;
    type ResponseStream = BoxStream<Bytes>;
    type Future = Responding<BoxStream<Bytes>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        self.respond(request)
    }
}
