//! The connector with documents of an identity provider whose keys the tests have.

mod assertions;
mod attributes;
mod documents;
mod encryption;
mod metadata;
mod requests;
mod settings;
mod signatures;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use muster_base::net::client_tls::TrustedRoots;
use muster_base::runtime::clock::Clock;
use muster_system::Timestamp;
use serde_json::{Value, json};

use self::documents::{CALLBACK, IDP, NOW, STATE};
use crate::connectors::{
    Connector, ConnectorConfigError, ConnectorError, ConnectorOptions, VerifiedAssertion,
};

/// In seconds.
#[derive(Debug)]
struct ManualClock(AtomicU64);

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.load(Ordering::SeqCst) * 1_000_000)
    }
}

struct Fixture {
    connector: Connector,
    clock: Arc<ManualClock>,
}

impl Fixture {
    fn from_config(config: &Value) -> Result<Fixture, ConnectorConfigError> {
        static ROOTS: std::sync::LazyLock<TrustedRoots> =
            std::sync::LazyLock::new(|| TrustedRoots::load(&[]).unwrap());
        let clock = Arc::new(ManualClock(AtomicU64::new(NOW)));
        let options = ConnectorOptions {
            allow_mocks: false,
            roots: ROOTS.clone(),
            clock: Arc::<ManualClock>::clone(&clock),
        };
        Ok(Fixture { connector: Connector::new("saml", config, &options)?, clock })
    }

    /// With the metadata of [`IDP`], unless `more` replaces it.
    fn new(more: &Value) -> Fixture {
        Fixture::from_config(&config(more)).unwrap()
    }

    fn set_time(&self, seconds: u64) {
        self.clock.0.store(seconds, Ordering::SeqCst);
    }

    async fn verify(&self, xml: &str) -> Result<VerifiedAssertion, ConnectorError> {
        self.connector.verify_assertion(CALLBACK, STATE, &BASE64_STANDARD.encode(xml)).await
    }

    async fn assert_accepts(&self, xml: &str) {
        let email = self.verify(xml).await.map(|it| it.identity.email);
        assert_eq!(email.as_deref(), Ok("ann@example.com"), "{xml}");
    }

    async fn assert_rejects(&self, xml: &str, reason: &str) {
        let error = self.verify(xml).await.err().map_or_default(|it| it.to_string());
        assert!(error.contains(reason), "expected {reason:?}, got {error:?} for {xml:.5000}");
    }
}

fn config(more: &Value) -> Value {
    merge(json!({"metadata": documents::metadata(&[&IDP])}), more)
}

fn merge(mut config: Value, more: &Value) -> Value {
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    config
}
