//! Object stores on the loopback: Azurite, which `tests/s3/install` installs, and a mock.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};
use std::{env, thread};

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::support::process::Process;
use crate::support::{http, ports, skip, wait};

pub(super) const AZURE_ACCOUNT: &str = "madeup";
/// Base64 of `a-made-up-key-of-the-tests`.
pub(super) const AZURE_KEY: &str = "YS1tYWRlLXVwLWtleS1vZi10aGUtdGVzdHM=";

/// Has the container `backups`, and runs until it is dropped.
pub(super) struct Azurite {
    _process: Process,
    _folder: tempfile::TempDir,
    port: u16,
}

impl Azurite {
    /// None if it is not installed.
    pub(super) fn start() -> Option<Azurite> {
        let place = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/azurite");
        if !place.join("installed").exists() {
            skip("install Azurite with tests/s3/install");
            return None;
        }
        let (folder, port) = (tempfile::tempdir().unwrap(), ports::free());
        let mut command = Command::new(place.join("node_modules/.bin/azurite-blob"));
        command.current_dir(folder.path()).env_clear().env("PATH", env::var_os("PATH").unwrap());
        command.env("AZURITE_ACCOUNTS", format!("{AZURE_ACCOUNT}:{AZURE_KEY}"));
        command.args(["--blobHost", "127.0.0.1", "--blobPort", &port.to_string()]);
        command.args(["--inMemoryPersistence", "--disableTelemetry"]);
        let process = Process::spawn("azurite", &mut command, &folder.path().join("log"));
        wait::until("Azurite to respond", || http::get(port, "/"));
        let azurite = Azurite { _process: process, _folder: folder, port };
        azurite.create("?restype=container&");
        Some(azurite)
    }

    pub(super) fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}/{AZURE_ACCOUNT}", self.port)
    }

    pub(super) fn create_empty_blob(&self, encoded_name: &str) {
        self.create(&format!("/{encoded_name}?"));
    }

    fn create(&self, what: &str) {
        let path = format!("/{AZURE_ACCOUNT}/backups{what}{}", signature("rwdlc"));
        let headers = [("content-length", "0"), ("x-ms-blob-type", "BlockBlob")];
        let response = http::request(self.port, "PUT", &path, &headers).unwrap();
        assert_eq!(response.status, 201, "{response:?}");
    }
}

/// A shared access signature of the account.
pub(super) fn signature(permissions: &str) -> String {
    let (expiry, version) = ("2999-01-01T00:00:00Z", "2019-12-12");
    let signed = format!("{AZURE_ACCOUNT}\n{permissions}\nb\nsco\n\n{expiry}\n\n\n{version}\n");
    let key = hmac::Key::new(hmac::HMAC_SHA256, &STANDARD.decode(AZURE_KEY).unwrap());
    let signature = STANDARD.encode(hmac::sign(&key, signed.as_bytes()));
    let signature = signature.replace('+', "%2B").replace('=', "%3D");
    format!("sv={version}&ss=b&srt=sco&sp={permissions}&se={expiry}&sig={signature}")
}

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) method: String,
    /// A whole URL if the mock is used as a proxy.
    pub(super) target: String,
    /// By name in lower case.
    pub(super) headers: BTreeMap<String, String>,
    pub(super) body: Vec<u8>,
}

/// The status and body of a response that replaces the usual one.
type Rule = Box<dyn Fn(&Request) -> Option<(u16, String)> + Send>;

/// A bucket with the XML API that S3 and Google Cloud Storage share, without authentication. No
/// emulator of the latter accepts its uploads, and none of either refuses requests on demand.
#[derive(Clone)]
pub(super) struct MockBucket {
    pub(super) port: u16,
    state: Arc<Mutex<MockState>>,
}

#[derive(Default)]
pub(super) struct MockState {
    /// The parts that have arrived, in their order.
    uploads: BTreeMap<String, Vec<u8>>,
    pub(super) objects: BTreeMap<String, Vec<u8>>,
    pub(super) requests: Vec<Request>,
    rule: Option<Rule>,
}

impl MockBucket {
    /// Runs until the process exits.
    pub(super) fn start() -> MockBucket {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock =
            MockBucket { port: listener.local_addr().unwrap().port(), state: Arc::default() };
        let own = mock.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let own = own.clone();
                thread::spawn(move || own.serve(&stream));
            }
        });
        mock
    }

    pub(super) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, MockState> {
        self.state.lock().unwrap()
    }

    pub(super) fn set_rule(
        &self,
        rule: impl Fn(&Request) -> Option<(u16, String)> + Send + 'static,
    ) {
        self.state().rule = Some(Box::new(rule));
    }

    /// A header of the last request with this method.
    pub(super) fn last_header(&self, method: &str, name: &str) -> Option<String> {
        self.state().requests.iter().rfind(|it| it.method == method)?.headers.get(name).cloned()
    }

    fn serve(&self, mut stream: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        let mut lines = (&mut reader).lines().map_while(Result::ok).take_while(|it| !it.is_empty());
        let first = lines.next()?;
        let mut words = first.split(' ').map(str::to_owned);
        let header = |line: String| {
            line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.to_owned()))
        };
        let headers: BTreeMap<String, String> = lines.filter_map(header).collect();
        let mut body = vec![0; headers.get("content-length").map_or(0, |it| it.parse().unwrap())];
        reader.read_exact(&mut body).ok()?;
        let request = Request { method: words.next()?, target: words.next()?, headers, body };
        let (status, body) = self.state().respond(request);
        let head = format!(
            "HTTP/1.1 {status} Mock\r\nconnection: close\r\netag: \"1\"\r\ncontent-length: {}\r\n\
             last-modified: Tue, 01 Jan 2030 00:00:00 GMT\r\n\r\n",
            body.len()
        );
        stream.write_all(&[head.as_bytes(), &body].concat()).ok()
    }
}

impl MockState {
    fn respond(&mut self, request: Request) -> (u16, Vec<u8>) {
        self.requests.push(request.clone());
        if let Some((status, body)) = self.rule.as_ref().and_then(|rule| rule(&request)) {
            return (status, body.into());
        }
        let Request { method, target, body, .. } = request;
        let target = target.replace("%2F", "/").replace("%2D", "-").replace("%2E", ".");
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let key = path.trim_start_matches('/').split_once('/').unwrap_or_default().1.to_owned();
        match method.as_str() {
            "GET" if query.contains("list-type=2") => (200, self.listing().into()),
            "GET" => self.objects.get(&key).map_or((404, Vec::new()), |it| (200, it.clone())),
            "POST" if query.starts_with("uploads") => {
                self.uploads.insert(key, Vec::new());
                (200, "<Result><UploadId>1</UploadId></Result>".into())
            }
            "PUT" if query.contains("uploadId") => {
                self.uploads.entry(key).or_default().extend(body);
                (200, Vec::new())
            }
            "POST" => {
                self.objects.extend(self.uploads.remove_entry(&key));
                (200, "<Result><ETag>1</ETag></Result>".into())
            }
            "DELETE" if query.contains("uploadId") => {
                (self.uploads.remove(&key).map_or(404, |_| 204), Vec::new())
            }
            "DELETE" => (self.objects.remove(&key).map_or(404, |_| 204), Vec::new()),
            _ => (405, Vec::new()),
        }
    }

    fn listing(&self) -> String {
        let mut listing = "<ListBucketResult>".to_owned();
        for (key, content) in &self.objects {
            let _ = write!(
                listing,
                "<Contents><Key>{key}</Key><Size>{}</Size>\
                 <LastModified>2030-01-01T00:00:00Z</LastModified></Contents>",
                content.len()
            );
        }
        listing + "</ListBucketResult>"
    }
}
