//! An HTTP server on the loopback that records the requests of notifications.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use muster_proto::v1::notification_client::NotificationClient;
use muster_proto::v1::{NotificationReceiver, NotificationReceiverKind, SetReceiverRequest};
use serde_json::Value;

use super::auth::{ROOT_TOKEN, with_token};
use super::client::Client;
use super::wait;

#[derive(Clone, Debug)]
pub(crate) struct ReceivedRequest {
    method: String,
    pub(crate) path: String,
    /// By name in lower case.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) text: String,
}

impl ReceivedRequest {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap()
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// In seconds.
    pub(crate) retry_after: Option<u64>,
    pub(crate) body: String,
}

impl Response {
    pub(crate) fn new(status: u16, body: &str) -> Response {
        Response { status, retry_after: None, body: body.to_owned() }
    }
}

/// None = it never responds.
type Respond = Box<dyn Fn(&ReceivedRequest) -> Option<Response> + Send>;

fn without_body(status: impl Fn(&ReceivedRequest) -> Option<u16> + Send + 'static) -> Respond {
    Box::new(move |request| Some(Response::new(status(request)?, "")))
}

/// Runs until the process exits.
#[derive(Clone)]
pub(crate) struct WebhookServer {
    pub(crate) url: String,
    state: Arc<Mutex<ServerState>>,
}

struct ServerState {
    respond: Respond,
    /// All requests with the status of their response.
    requests: Vec<(ReceivedRequest, Option<u16>)>,
    /// Connections without a response.
    held: Vec<TcpStream>,
}

impl WebhookServer {
    /// `respond` returns the status of the response; none = it never responds.
    pub(crate) fn start(
        respond: impl Fn(&ReceivedRequest) -> Option<u16> + Send + 'static,
    ) -> WebhookServer {
        WebhookServer::start_with(without_body(respond))
    }

    pub(crate) fn start_with(respond: Respond) -> WebhookServer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = ServerState { respond, requests: Vec::new(), held: Vec::new() };
        let server = WebhookServer { url, state: Arc::new(Mutex::new(state)) };
        let own = server.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let own = own.clone();
                thread::spawn(move || own.serve(stream));
            }
        });
        server
    }

    pub(crate) fn set_response(
        &self,
        respond: impl Fn(&ReceivedRequest) -> Option<u16> + Send + 'static,
    ) {
        self.state.lock().unwrap().respond = without_body(respond);
    }

    /// Of all further responses.
    pub(crate) fn set_body(&self, body: &str) {
        let (mut state, body) = (self.state.lock().unwrap(), body.to_owned());
        let respond = std::mem::replace(&mut state.respond, Box::new(|_| None));
        state.respond = Box::new(move |it| Some(Response { body: body.clone(), ..respond(it)? }));
    }

    /// Adds this webhook as root, once the group supports it. Returns the generated secret.
    pub(crate) async fn add_to(&self, client: &Client, name: &str, secret: &str) -> String {
        let receiver = NotificationReceiver {
            name: name.to_owned(),
            kind: NotificationReceiverKind::Webhook.into(),
            urls: vec![self.url.clone()],
            ..NotificationReceiver::default()
        };
        let request = SetReceiverRequest {
            receiver: Some(receiver),
            secret: secret.to_owned(),
            ..SetReceiverRequest::default()
        };
        wait::until_ok("a new receiver", || async {
            let mut client = NotificationClient::new(client.channel.clone());
            let response = client.set(with_token(request.clone(), ROOT_TOKEN)).await;
            response.map(|response| response.into_inner().secret)
        })
        .await
    }

    /// The requests with this status, oldest first.
    pub(crate) fn requests(&self, status: Option<u16>) -> Vec<ReceivedRequest> {
        let state = self.state.lock().unwrap();
        let requests = state.requests.iter().filter(|(_, own)| *own == status);
        requests.map(|(request, _)| request.clone()).collect()
    }

    fn serve(&self, mut stream: TcpStream) {
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        while let Some(request) = read_request(&mut reader) {
            // A replica checks whether it reaches the server, which is no message.
            if request.method == "OPTIONS" {
                drop(stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n"));
                return;
            }

            let mut state = self.state.lock().unwrap();
            let response = (state.respond)(&request);
            state.requests.push((request, response.as_ref().map(|it| it.status)));
            let Some(Response { status, retry_after, body }) = response else {
                state.held.push(stream);
                return;
            };
            let wait = retry_after.map_or_default(|it| format!("retry-after: {it}\r\n"));
            let length = body.len();
            let response =
                format!("HTTP/1.1 {status} Status\r\n{wait}content-length: {length}\r\n\r\n{body}");
            if stream.write_all(response.as_bytes()).is_err() {
                return;
            }
        }
    }
}

/// None at the end of the connection.
fn read_request(reader: &mut BufReader<TcpStream>) -> Option<ReceivedRequest> {
    let mut lines = Vec::new();
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line).ok()? == 0 {
            return None;
        }
        if line == "\r\n" {
            break;
        }
        lines.push(line.trim_end().to_owned());
    }
    let method = lines.first()?.split(' ').next()?.to_owned();
    let path = lines.first()?.split(' ').nth(1)?.to_owned();
    let headers = lines.iter().filter_map(|line| line.split_once(": "));
    let headers: BTreeMap<String, String> =
        headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
    let length = headers.get("content-length").map_or(0, |length| length.parse().unwrap());
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    Some(ReceivedRequest { method, path, headers, text: String::from_utf8(body).unwrap() })
}
