//! A client of the JSON API that can send any request.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

use serde_json::Value;

use crate::support::replicas::{Replicas, Setup};
use crate::support::{ports, wait};

pub(crate) const JSON: &str = "content-type: application/json";

/// One replica with a login port.
pub(crate) struct Server {
    pub(crate) replicas: Replicas,
    pub(crate) port: u16,
}

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) head: String,
    body: BufReader<TcpStream>,
}

impl Server {
    pub(crate) fn start(flags: &[&str]) -> Server {
        let port = ports::free();
        let mut setup = Setup::with_flags(flags);
        setup.flags.push(format!("--login-listen=127.0.0.1:{port}"));
        Server { replicas: Replicas::start_with(1, setup), port }
    }

    /// `start` is the method and the path. The response of HTTP/1.0 ends with the connection.
    pub(crate) fn send(&self, start: &str, headers: &[&str], body: &str) -> Response {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
        let length = format!("content-length: {}", body.len());
        let mut headers = headers.to_vec();
        for default in ["host: localhost", &length] {
            if !headers.iter().any(|it| it.split(':').next() == default.split(':').next()) {
                headers.push(default);
            }
        }
        let request = format!("{start} HTTP/1.0\r\n{}\r\n\r\n{body}", headers.join("\r\n"));
        // The server may respond before it has read everything.
        drop(stream.write_all(request.as_bytes()));
        let (mut body, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(body.read_line(&mut head).unwrap(), 0, "{start}: {head}");
        }
        Response { status: head.split(' ').nth(1).unwrap().parse().unwrap(), head, body }
    }

    pub(crate) fn call(&self, rpc: &str, token: &str, body: &str) -> Response {
        let authorization = format!("authorization: Bearer {token}");
        self.send(&format!("POST /api/{rpc}"), &[JSON, &authorization], body)
    }

    #[track_caller]
    pub(crate) fn ok(&self, rpc: &str, token: &str, body: &str) -> Value {
        self.call(rpc, token, body).json(200)
    }
}

impl Response {
    #[track_caller]
    pub(crate) fn text(&mut self, status: u16) -> String {
        let mut bytes = Vec::new();
        drop(self.body.read_to_end(&mut bytes));
        let text = String::from_utf8(bytes).unwrap();
        assert_eq!(self.status, status, "{text}");
        text
    }

    #[track_caller]
    pub(crate) fn json(mut self, status: u16) -> Value {
        let text = self.text(status);
        assert!(self.head.contains(JSON), "{}", self.head);
        serde_json::from_str(&text).unwrap()
    }

    /// Returns the message.
    #[track_caller]
    pub(crate) fn fails(self, status: u16, reason: &str) -> String {
        let error = self.json(status);
        assert_eq!(error["reason"], reason, "{error}");
        error["message"].as_str().unwrap().to_owned()
    }

    /// Reads a stream up to the first event with this text, and returns that event.
    pub(crate) fn event_with(&mut self, text: &str) -> String {
        let mut event = String::new();
        while !(event.ends_with("\n\n") && event.contains(text)) {
            if event.ends_with("\n\n") {
                event.clear();
            }
            let mut line = String::new();
            assert_ne!(self.body.read_line(&mut line).unwrap(), 0, "no event with {text}");
            // Only the framing of the chunks has a carriage return.
            if !line.ends_with("\r\n") {
                event.push_str(&line);
            }
        }
        event
    }
}
