//! HTTP routes. A replica is asked for each path, because actix cannot list them.

use std::collections::BTreeSet;

use super::list::{List, is_new_release};
use super::sources::{SOURCES, captures};
use crate::support::provider::start_provider_with_flags;
use crate::support::{http, ports};

const ISSUER_PATH: &str = "/dex";

#[tokio::test]
async fn http_routes_stay() {
    let login = ports::free();
    let listen = format!("--login-listen=127.0.0.1:{login}");
    let replicas = start_provider_with_flags(1, &[&listen]).await;
    let (ops, identity) = (replicas.replica(0).ops, replicas.replica(0).identity);

    let released = List::released("routes");
    let mut paths: BTreeSet<String> =
        released.items().map(|item| item.split_once(' ').unwrap().1.to_owned()).collect();
    if is_new_release() {
        let found = captures(r#""(/[\w./{}-]*)""#, &*SOURCES);
        for path in found.iter().map(|path| path.replace("{connector}", "test")) {
            if !path.contains('{') {
                paths.extend([format!("{ISSUER_PATH}{path}"), path]);
            }
        }
    }
    let mut list = List::default();
    for (listener, port) in [("identity", identity), ("login", login), ("ops", ops)] {
        for path in &paths {
            for method in ["GET", "HEAD", "POST"] {
                let response = http::request(port, method, path, &[("content-length", "0")]);
                if ![404, 405].contains(&response.unwrap().status) {
                    list.add(&format!("{listener} {path}"), [method]);
                }
            }
        }
    }
    let legend = "Listener and path, with the methods. /dex is the path of the issuer, and `test` \
                  the ID of a connector.";
    list.assert_keeps("routes", legend);
}
