//! Lets tests with real processes provide signing keys, which are slow to generate.
//!
//! Release builds do not contain this module, and no build contains a key. The demo starts its
//! replicas with an empty environment.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use aws_lc_rs::rsa::KeyPair;

/// Names a directory with the files `signing-0.pem`, `signing-1.pem`, and so on.
const VARIABLE: &str = "MUSTER_TEST_SIGNING_KEYS";

static USED: AtomicUsize = AtomicUsize::new(0);

/// The next key that this process has not used, if there is one.
pub(crate) fn next() -> Option<KeyPair> {
    let directory = std::env::var_os(VARIABLE)?;
    let name = format!("signing-{}.pem", USED.fetch_add(1, Ordering::Relaxed));
    let pem = muster_text::pem::read(&Path::new(&directory).join(name)).ok()?;
    let (_label, der) = muster_text::pem::first_section(&pem, "private key").ok()?;
    KeyPair::from_pkcs8(&der).ok()
}
