//! Windows returns at most 1,500 values of an attribute at a time, and Samba all of them.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use muster_identity::connectors::ConnectorError;
use serde_json::{Value, json};

use super::super::ldap_connector::check_password;

const BIND_REQUEST: u8 = 0x60;
const BIND_RESPONSE: u8 = 0x61;
const SEARCH_REQUEST: u8 = 0x63;
const SEARCH_ENTRY: u8 = 0x64;
const SEARCH_DONE: u8 = 0x65;

fn element(tag: u8, parts: &[Vec<u8>]) -> Vec<u8> {
    let content = parts.concat();
    [&[tag, 0x84][..], &u32::try_from(content.len()).unwrap().to_be_bytes(), &content].concat()
}

fn text(text: &str) -> Vec<u8> {
    element(4, &[text.into()])
}

fn success(tag: u8) -> Vec<u8> {
    element(tag, &[vec![10, 1, 0], text(""), text("")])
}

fn entry(dn: &str, attributes: &[(&str, &[String])]) -> Vec<u8> {
    let attributes = attributes.iter().map(|(name, values)| {
        let values: Vec<_> = values.iter().map(|value| text(value)).collect();
        element(0x30, &[text(name), element(0x31, &values)])
    });
    element(SEARCH_ENTRY, &[text(dn), element(0x30, &attributes.collect::<Vec<_>>())])
}

/// The content of the next message.
fn read_message(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut read = |count: usize| {
        let mut bytes = vec![0; count];
        stream.read_exact(&mut bytes).ok().map(|()| bytes)
    };
    let length = match usize::from(read(2)?[1]) {
        short @ ..0x80 => short,
        long => read(long - 0x80)?.iter().fold(0, |sum, byte| sum * 256 + usize::from(*byte)),
    };
    read(length)
}

/// `ann` is in 3,100 groups, of which a search finds three. `last_range` describes the last values.
fn search(request: &str, last_range: &str) -> Vec<Vec<u8>> {
    let groups: Vec<String> = (0..3100).map(|number| format!("cn=g{number},dc=example")).collect();
    let ann = |attributes: &[(&str, &[String])]| vec![entry("cn=ann,dc=example", attributes)];
    if request.contains("range=1500-*") {
        ann(&[("memberOf;range=1500-2999", &groups[1500..3000])])
    } else if request.contains("range=3000-*") {
        ann(&[(last_range, &groups[3000..])])
    } else if request.contains("\u{3}ann") {
        let name = ["ann".to_owned()];
        let first = ("memberOf;range=0-1499", &groups[..1500]);
        ann(&[("uid", &name), ("mail", &name), ("memberOf", &[]), first])
    } else {
        let found = [1499, 1500, 3099].into_iter().filter(|at| request.contains(&groups[*at]));
        found.map(|at| entry(&groups[at], &[("cn", &[format!("g{at}")])])).collect()
    }
}

fn serve(mut stream: TcpStream, last_range: &str) -> Option<()> {
    loop {
        let message = read_message(&mut stream)?;
        let (id, request) = message.split_at(2 + usize::from(message[1]));
        let responses = match request[0] {
            BIND_REQUEST => vec![success(BIND_RESPONSE)],
            SEARCH_REQUEST => {
                let entries = search(&String::from_utf8_lossy(request), last_range);
                [entries, vec![success(SEARCH_DONE)]].concat()
            }
            _ => return None,
        };
        let messages = responses.into_iter().flat_map(|it| element(0x30, &[id.to_vec(), it]));
        stream.write_all(&messages.collect::<Vec<u8>>()).ok()?;
    }
}

/// The configuration of a connector for a new server.
fn start(last_range: &'static str) -> Value {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || serve(listener.accept().unwrap().0, last_range));
    json!({
        "host": host,
        "insecureNoSSL": true,
        "userSearch": {"baseDN": "dc=example", "username": "uid"},
        "groupSearch": {
            "baseDN": "dc=example",
            "userMatchers": [{"userAttr": "memberOf", "groupAttr": "distinguishedName"}],
            "nameAttr": "cn",
        },
    })
}

#[tokio::test]
async fn all_ranges_of_an_attribute_are_read() {
    let ann = check_password(&start("memberOf;Range=3000-*"), "ann", "secret").await;
    assert_eq!(ann.unwrap().unwrap().groups, ["g1499", "g1500", "g3099"]);
}

#[tokio::test]
async fn invalid_ranges_fail_the_login() {
    for (range, reason) in [
        ("memberOf;range=0-1499", "invalid range of values"),
        ("memberOf;range=3000-x", "invalid LDAP entry"),
    ] {
        let ann = check_password(&start(range), "ann", "secret").await;
        assert_eq!(ann, Err(ConnectorError::InvalidResponse(reason)));
    }
}
