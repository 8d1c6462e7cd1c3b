//! Generates a client and a server for each service. They have the names and signatures that tonic's
//! generator would give them, but each method is only one call of `muster_proto_support`, so they
//! compile much faster.

use prost_build::{Comments, Method, Service, ServiceGenerator};

pub(crate) struct Generator;

impl ServiceGenerator for Generator {
    fn generate(&mut self, service: Service, code: &mut String) {
        for method in &service.methods {
            assert!(!method.client_streaming, "{}: requests cannot be streams", method.proto_name);
        }

        code.push_str(&client(&service));
        code.push_str(&server(&service));
    }
}

fn client(service: &Service) -> String {
    let name = &service.name;
    let module = name.to_lowercase();
    let docs = docs(&service.comments);
    let methods = for_each_method(service, client_method);
    format!(
        r#"
pub mod {module}_client {{
    use muster_proto_support::client::{{self, Transport}};
    use tonic::client::Grpc;
    use tonic::service::interceptor::{{InterceptedService, Interceptor}};
    use tonic::transport::{{Channel, Endpoint, Error}};

    {docs}
    #[derive(Clone, Debug)]
    pub struct {name}Client<T>(Grpc<T>);

    impl {name}Client<Channel> {{
        pub async fn connect(url: String) -> Result<Self, Error> {{
            Ok(Self::new(Endpoint::new(url)?.connect().await?))
        }}
    }}

    impl<T: Transport> {name}Client<T> {{
        pub fn new(transport: T) -> Self {{
            Self(Grpc::new(transport))
        }}

        pub fn with_interceptor<I: Interceptor>(
            transport: T,
            interceptor: I,
        ) -> {name}Client<InterceptedService<T, I>> {{
            {name}Client(Grpc::new(InterceptedService::new(transport, interceptor)))
        }}

        pub fn send_compressed(self, encoding: tonic::codec::CompressionEncoding) -> Self {{
            Self(self.0.send_compressed(encoding))
        }}

        pub fn max_decoding_message_size(self, bytes: usize) -> Self {{
            Self(self.0.max_decoding_message_size(bytes))
        }}

        pub fn max_encoding_message_size(self, bytes: usize) -> Self {{
            Self(self.0.max_encoding_message_size(bytes))
        }}

        {methods}
    }}
}}
"#
    )
}

fn client_method(service: &Service, method: &Method) -> String {
    let name = &method.name;
    let docs = docs(&method.comments);
    let path = path(service, method);
    let request = in_submodule(&method.input_type);
    let message = in_submodule(&method.output_type);
    let (call, response) = if method.server_streaming {
        ("server_streaming", format!("tonic::Streaming<{message}>"))
    } else {
        ("unary", message)
    };
    format!(
        r#"
        {docs}
        pub async fn {name}(
            &mut self,
            request: impl tonic::IntoRequest<{request}>,
        ) -> Result<tonic::Response<{response}>, tonic::Status> {{
            client::{call}(&mut self.0, request.into_request(), "{path}").await
        }}
"#
    )
}

fn server(service: &Service) -> String {
    let name = &service.name;
    let module = name.to_lowercase();
    let full_name = full_name(service);
    let docs = docs(&service.comments);
    let declarations = for_each_method(service, |_, method| declaration(method));
    let routes = for_each_method(service, route);
    format!(
        r#"
pub mod {module}_server {{
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::task::{{Context, Poll}};

    use muster_proto_support::server;
    use tonic::body::Body;
    use tonic::codegen::{{BoxFuture, Service, http}};

    {docs}
    pub trait {name}: Send + Sync + 'static {{
        {declarations}
    }}

    #[derive(Debug)]
    pub struct {name}Server<T>(Arc<T>);

    impl<T> {name}Server<T> {{
        pub fn new(service: T) -> Self {{
            Self(Arc::new(service))
        }}
    }}

    impl<T> Clone for {name}Server<T> {{
        fn clone(&self) -> Self {{
            Self(Arc::clone(&self.0))
        }}
    }}

    impl<T> tonic::server::NamedService for {name}Server<T> {{
        const NAME: &'static str = "{full_name}";
    }}

    impl<T: {name}> Service<http::Request<Body>> for {name}Server<T> {{
        type Response = http::Response<Body>;
        type Error = Infallible;
        type Future = BoxFuture<Self::Response, Infallible>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {{
            Poll::Ready(Ok(()))
        }}

        fn call(&mut self, request: http::Request<Body>) -> Self::Future {{
            let service = Arc::clone(&self.0);
            match request.uri().path() {{
                {routes}
                _ => server::unknown_method(),
            }}
        }}
    }}
}}
"#
    )
}

/// A method of the trait that a service implements.
fn declaration(method: &Method) -> String {
    let name = &method.name;
    let docs = docs(&method.comments);
    let request = in_submodule(&method.input_type);
    let message = in_submodule(&method.output_type);
    let (stream_type, response) = if method.server_streaming {
        let stream = format!("{}Stream", method.proto_name);
        let items = format!("Item = Result<{message}, tonic::Status>");
        let bounds = format!("tonic::codegen::tokio_stream::Stream<{items}> + Send + 'static");
        (format!("type {stream}: {bounds};"), format!("Self::{stream}"))
    } else {
        (String::new(), message)
    };
    format!(
        r#"
        {stream_type}
        {docs}
        fn {name}(
            &self,
            request: tonic::Request<{request}>,
        ) -> impl Future<Output = Result<tonic::Response<{response}>, tonic::Status>> + Send;
"#
    )
}

/// The arm of the server's `match` that calls the method.
fn route(service: &Service, method: &Method) -> String {
    let name = &method.name;
    let path = path(service, method);
    let call = if method.server_streaming { "server_streaming" } else { "unary" };
    format!(
        r#"
                "{path}" => Box::pin(async move {{
                    Ok(server::{call}(request, |request| service.{name}(request)).await)
                }}),
"#
    )
}

fn for_each_method(service: &Service, code: fn(&Service, &Method) -> String) -> String {
    service.methods.iter().map(|method| code(service, method)).collect()
}

fn full_name(service: &Service) -> String {
    format!("{}.{}", service.package, service.proto_name)
}

fn path(service: &Service, method: &Method) -> String {
    format!("/{}/{}", full_name(service), method.proto_name)
}

fn docs(comments: &Comments) -> String {
    let mut docs = String::new();
    comments.append_with_indent(0, &mut docs);
    docs.trim_end().to_owned()
}

/// prost names a message relative to the module of its package, which is the parent of these modules.
fn in_submodule(message: &str) -> String {
    if message == "()" || message.starts_with("::") {
        return message.to_owned();
    }
    format!("super::{message}")
}
