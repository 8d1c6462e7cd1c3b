//! An LDAP server for one connection, whose searches a test answers.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};

const BIND_REQUEST: u8 = 0x60;
const BIND_RESPONSE: u8 = 0x61;
const SEARCH_REQUEST: u8 = 0x63;
const SEARCH_ENTRY: u8 = 0x64;
const SEARCH_DONE: u8 = 0x65;

const SUCCESS: u8 = 0;
const NO_SUCH_OBJECT: u8 = 32;

/// The encoded entries that a search finds, or none if its base does not exist.
pub(super) type Found = Option<Vec<Vec<u8>>>;

fn element(tag: u8, parts: &[Vec<u8>]) -> Vec<u8> {
    let content = parts.concat();
    [&[tag, 0x84][..], &u32::try_from(content.len()).unwrap().to_be_bytes(), &content].concat()
}

fn text(text: &str) -> Vec<u8> {
    element(4, &[text.into()])
}

fn result(tag: u8, code: u8) -> Vec<u8> {
    element(tag, &[vec![10, 1, code], text(""), text("")])
}

pub(super) fn entry(dn: &str, attributes: &[(&str, &[String])]) -> Vec<u8> {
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

fn serve(mut stream: TcpStream, mut search: impl FnMut(&str) -> Found) -> Option<()> {
    loop {
        let message = read_message(&mut stream)?;
        let (id, request) = message.split_at(2 + usize::from(message[1]));
        let responses = match request[0] {
            BIND_REQUEST => vec![result(BIND_RESPONSE, SUCCESS)],
            SEARCH_REQUEST => match search(&String::from_utf8_lossy(request)) {
                Some(entries) => [entries, vec![result(SEARCH_DONE, SUCCESS)]].concat(),
                None => vec![result(SEARCH_DONE, NO_SUCH_OBJECT)],
            },
            _ => return None,
        };
        let messages = responses.into_iter().flat_map(|it| element(0x30, &[id.to_vec(), it]));
        stream.write_all(&messages.collect::<Vec<u8>>()).ok()?;
    }
}

/// The configuration of a connector for a new server.
pub(super) fn start(search: impl FnMut(&str) -> Found + Send + 'static) -> Value {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || serve(listener.accept().unwrap().0, search));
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
