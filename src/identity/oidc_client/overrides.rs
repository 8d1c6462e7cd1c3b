//! Corrections of a provider's discovery document.

use openidconnect::IssuerUrl;
use serde_json::{Map, Value};

#[derive(Clone, Debug, Default)]
pub(crate) struct DiscoveryOverrides {
    /// The issuer in tokens, if it is not the URL of the discovery. The issuer in the document is
    /// then ignored.
    pub(crate) issuer_alias: Option<IssuerUrl>,
    /// These fields are added to the document, and replace fields with the same name.
    pub(crate) fields: Map<String, Value>,
}

impl DiscoveryOverrides {
    /// Corrects the document that was read from `issuer`.
    pub(super) fn apply(&self, issuer: &str, document: &mut Map<String, Value>) {
        document.extend(self.fields.clone());
        if self.issuer_alias.is_some() {
            // The library rejects a document with another issuer.
            document.insert("issuer".to_owned(), issuer.into());
        }
    }
}
