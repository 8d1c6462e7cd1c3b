//! An HTTP server on the loopback whose responses come from a function.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::Value;
use url::Url;

pub(super) struct Request {
    /// Method and path, such as `GET /v3`.
    pub(super) route: String,
    pub(super) query: BTreeMap<String, String>,
    /// Names are in lower case.
    pub(super) headers: BTreeMap<String, String>,
    pub(super) body: Value,
}

/// Status, one more header line or nothing, and body.
pub(super) type Response = (u16, String, String);

pub(super) fn json_response(status: u16, body: &Value) -> Response {
    (status, String::new(), body.to_string())
}

/// Runs until the process exits.
pub(super) struct JsonServer<S> {
    pub(super) url: String,
    state: Arc<Mutex<S>>,
}

impl<S: Send + 'static> JsonServer<S> {
    pub(super) fn start(state: S, respond: fn(&mut S, &Request) -> Response) -> JsonServer<S> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let request = read_request(&stream);
                let (status, header, body) = respond(&mut shared.lock().unwrap(), &request);
                let head = format!("HTTP/1.1 {status} -\r\ncontent-length: {}", body.len());
                let lines = [head.as_str(), "connection: close", &header].join("\r\n");
                drop(stream.write_all(format!("{}\r\n\r\n{body}", lines.trim_end()).as_bytes()));
            }
        });
        JsonServer { url, state }
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut S) -> T) -> T {
        change(&mut self.state.lock().unwrap())
    }
}

fn read_request(stream: &TcpStream) -> Request {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map(Result::unwrap);
    let lines: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let headers = lines.iter().filter_map(|line| line.split_once(": "));
    let headers: BTreeMap<String, String> =
        headers.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned())).collect();
    let mut body = vec![0; headers.get("content-length").map_or(0, |it| it.parse().unwrap())];
    reader.read_exact(&mut body).unwrap();
    let first: Vec<&str> = lines[0].split(' ').collect();
    let url = Url::parse(&format!("http://127.0.0.1{}", first[1])).unwrap();
    Request {
        route: format!("{} {}", first[0], url.path()),
        query: url.query_pairs().into_owned().collect(),
        headers,
        body: serde_json::from_slice(&body).unwrap_or_default(),
    }
}
