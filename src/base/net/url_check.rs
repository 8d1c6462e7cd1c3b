//! Visits the URL of a Pachyderm cluster as its users would, but without any credential.

use futures::future::BoxFuture;
use std::error::Error;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::Code;
use tonic::codegen::http::{HeaderValue, Request};
use x509_parser::parse_x509_certificate;

use super::address::Address;
use super::client_tls::{ClientTlsOptions, TrustedRoots};
use super::dial::{EMPTY_MESSAGE, NO_RESPONSE};

const TIMEOUT: Duration = Duration::from_secs(10);

/// The request looks like one of pachctl, so that proxies route it to pachd. They route `/` to the web
/// console, which not every cluster has.
const PATH: &str = "/versionpb_v2.API/GetVersion";
const CONTENT_TYPE: &str = "application/grpc";

const GATEWAY_ERRORS: RangeInclusive<u16> = 502..=504;
const HEAD_BYTES_MAX: u64 = 64 << 10;

type Failure = Box<dyn Error + Send + Sync>;

/// In seconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub struct CertificateLifetime {
    pub start: i64,
    pub end: i64,
}

#[derive(Clone, Debug, Default)]
pub struct Visit {
    /// The server's own certificate, and then those of its issuers. Empty without TLS.
    pub chain: Vec<CertificateLifetime>,
    pub reply: Reply,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reply {
    /// Any response that is no gateway error, such as pachd's refusal of the request or a login page.
    #[default]
    FromServer,
    /// A proxy cannot reach what is behind it, and says so with this HTTP status.
    GatewayError(u16),
    /// The same in the header `grpc-status`, as Envoy sends it with the HTTP status 200.
    GrpcGatewayError(Code),
    /// The connection was closed without a response, as by a TCP balancer without a backend.
    Closed,
}

impl Reply {
    fn of(status: u16, grpc_status: Option<&[u8]>) -> Reply {
        if GATEWAY_ERRORS.contains(&status) {
            return Reply::GatewayError(status);
        }
        match grpc_status.map(Code::from_bytes) {
            Some(code @ (Code::Unavailable | Code::DeadlineExceeded)) => {
                Reply::GrpcGatewayError(code)
            }
            Some(_) | None => Reply::FromServer,
        }
    }
}

/// How long before its expiry a certificate is reported. Automatic renewals begin with a third of the
/// lifetime left.
pub fn warning_seconds(lifetime_seconds: i64) -> i64 {
    (lifetime_seconds / 4).clamp(1, 30 * 24 * 60 * 60)
}

/// Any CA is accepted, because users may trust one that this process does not know. A certificate for
/// another host name is an error.
pub fn visit(address: &Address) -> BoxFuture<'_, Result<Visit, String>> {
    // Boxed, so that only this crate compiles the connection.
    Box::pin(visit_in_time(address))
}

async fn visit_in_time(address: &Address) -> Result<Visit, String> {
    match timeout(TIMEOUT, Box::pin(connect_and_request(address))).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(NO_RESPONSE.to_owned()),
    }
}

async fn connect_and_request(address: &Address) -> Result<Visit, Failure> {
    let Address::Tcp { host, port, secured } = address else {
        return Err("it is not a network address".into());
    };
    let authority =
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let connect = || TcpStream::connect((host.as_str(), *port));
    if !secured {
        let mut reply = http1_reply(connect().await?, &authority).await;
        if reply != Some(Reply::FromServer) {
            let origin = format!("http://{authority}");
            let second = timeout(TIMEOUT / 2, http2_reply(connect().await?, &origin)).await;
            reply = second.ok().flatten().or(reply);
        }
        return Ok(Visit { chain: Vec::new(), reply: reply.unwrap_or(Reply::Closed) });
    }

    let roots = TrustedRoots::from_pem(b"")?;
    let options = ClientTlsOptions { roots, skip_verify: true, client_certificate: None };
    let mut config = options.client_config()?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let name = ServerName::try_from(host.clone())?;
    let tls = TlsConnector::from(Arc::new(config));
    let stream = tls.connect(name.clone(), connect().await?).await?;

    let (_, connection) = stream.get_ref();
    let certificates = connection.peer_certificates().unwrap_or_default();
    let own = certificates.first().ok_or(rustls::Error::NoCertificatesPresented)?;
    rustls::client::verify_server_name(&own.try_into()?, &name)?;
    let chain = certificates.iter().map(lifetime).collect::<Result<_, _>>()?;

    let origin = format!("https://{authority}");
    let reply = if connection.alpn_protocol() == Some(b"h2") {
        http2_reply(stream, &origin).await
    } else if let Some(reply) = http1_reply(stream, &authority).await {
        Some(reply)
    } else {
        // A balancer may terminate TLS for a gRPC server without announcing HTTP/2.
        http2_reply(tls.connect(name, connect().await?).await?, &origin).await
    };
    Ok(Visit { chain, reply: reply.unwrap_or(Reply::Closed) })
}

fn lifetime(certificate: &CertificateDer<'_>) -> Result<CertificateLifetime, Failure> {
    let (_, parsed) = parse_x509_certificate(certificate)?;
    let validity = parsed.validity();
    Ok(CertificateLifetime {
        start: validity.not_before.timestamp(),
        end: validity.not_after.timestamp(),
    })
}

/// `None` without a response in HTTP/1.
async fn http1_reply(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    authority: &str,
) -> Option<Reply> {
    let request = format!(
        "GET {PATH} HTTP/1.1\r\nhost: {authority}\r\ncontent-type: {CONTENT_TYPE}\r\n\
         connection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.ok()?;
    stream.flush().await.ok()?;

    // A server that only speaks HTTP/2 sends no line, so these bytes are read first.
    let mut protocol = [0; "HTTP/1.1 ".len()];
    stream.read_exact(&mut protocol).await.ok()?;
    if !protocol.starts_with(b"HTTP/1.") {
        return None;
    }

    let mut lines = BufReader::new((&mut stream).take(HEAD_BYTES_MAX)).split(b'\n');
    let status_line = lines.next_segment().await.ok()??;
    let status = str::from_utf8(status_line.get(..3)?).ok()?.parse().ok()?;
    let mut grpc_status = None;
    while let Ok(Some(line)) = lines.next_segment().await
        && !line.trim_ascii().is_empty()
    {
        if let Some(value) = line.to_ascii_lowercase().strip_prefix(b"grpc-status:") {
            grpc_status = Some(value.trim_ascii().to_vec());
        }
    }

    // Without this, a proxy logs an aborted connection.
    let _already_closed = stream.shutdown().await;
    Some(Reply::of(status, grpc_status.as_deref()))
}

/// Sends a valid gRPC request. Some servers reset any other, which their proxy reports as a gateway error.
async fn http2_reply(stream: impl AsyncRead + AsyncWrite + Unpin, origin: &str) -> Option<Reply> {
    let (client, connection) = h2::client::handshake(stream).await.ok()?;
    let request = Request::post(format!("{origin}{PATH}")).header("te", "trailers");
    let request = request.header("content-type", CONTENT_TYPE).body(()).ok()?;
    let reply = async {
        let (response, mut body) = client.ready().await.ok()?.send_request(request, false).ok()?;
        body.send_data(EMPTY_MESSAGE.into(), true).ok()?;
        drop(body);

        let response = response.await.ok()?;
        let grpc_status = response.headers().get("grpc-status").map(HeaderValue::as_bytes);
        Some(Reply::of(response.status().as_u16(), grpc_status))
    };

    // The connection closes itself once the client and the response are dropped.
    let (reply, _closed) = tokio::join!(reply, connection);
    reply
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tonic::codegen::http::Response;

    use super::*;

    async fn reply_of(serve: impl AsyncFn(TcpStream)) -> Reply {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string().parse().unwrap();
        let server = async {
            while let Ok((stream, _)) = listener.accept().await {
                serve(stream).await;
            }
        };
        tokio::select! {
            () = server => panic!("the server has stopped"),
            visited = Box::pin(visit(&address)) => visited.unwrap().reply,
        }
    }

    #[tokio::test]
    async fn only_a_response_without_a_gateway_error_comes_from_a_server() {
        for (response, expected) in [
            ("", Reply::Closed),
            ("HTTP/1.1 302 Found\r\nlocation: /login\r\n\r\n", Reply::FromServer),
            ("HTTP/1.1 405 No\r\ngrpc-status: 13\r\n\r\n", Reply::FromServer),
            ("HTTP/1.1 503 No\r\n\r\n", Reply::GatewayError(503)),
            (
                "HTTP/1.1 200 OK\r\nGrpc-Status: 14\r\n\r\n",
                Reply::GrpcGatewayError(Code::Unavailable),
            ),
        ] {
            let serve = async |mut stream: TcpStream| {
                assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
                stream.write_all(response.as_bytes()).await.unwrap();
            };
            assert_eq!(reply_of(serve).await, expected, "{response}");
        }
    }

    #[tokio::test]
    async fn a_server_that_only_speaks_http2_is_asked_again() {
        for (status, expected) in
            [("13", Reply::FromServer), ("14", Reply::GrpcGatewayError(Code::Unavailable))]
        {
            let serve = async |stream: TcpStream| {
                let Ok(mut connection) = h2::server::handshake(stream).await else { return };
                while let Some(Ok((_, mut respond))) = connection.accept().await {
                    let response =
                        Response::builder().header("grpc-status", status).body(()).unwrap();
                    respond.send_response(response, true).unwrap();
                }
            };
            assert_eq!(reply_of(serve).await, expected);
        }
    }
}
