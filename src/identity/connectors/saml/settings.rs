//! The configuration of a SAML connector: Dex's settings, plus metadata, keys and further checks.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use muster_base::net::client_tls::ClientTlsOptions;
use muster_base::net::http_client::HttpClient;
use reqwest::Url;

use super::super::ConnectorOptions;
use super::super::config_object::ConfigObject;
use super::super::error::{ConnectorConfigError, invalid_setting};
use super::attributes::AttributeMapping;
use super::keys::{OwnKey, SigningKey};
use super::metadata::{MetadataReader, Provider, parse_http_url};
use super::source::{Location, ProviderSource};

/// In seconds. A larger skew keeps stolen assertions valid for longer.
const CLOCK_SKEW_MAX: u64 = 300;

const NAME_ID_FORMATS: &[&str] = &[
    "urn:oasis:names:tc:SAML:1.1:nameid-format:emailAddress",
    "urn:oasis:names:tc:SAML:1.1:nameid-format:unspecified",
    "urn:oasis:names:tc:SAML:1.1:nameid-format:X509SubjectName",
    "urn:oasis:names:tc:SAML:1.1:nameid-format:WindowsDomainQualifiedName",
    "urn:oasis:names:tc:SAML:2.0:nameid-format:encrypted",
    "urn:oasis:names:tc:SAML:2.0:nameid-format:entity",
    "urn:oasis:names:tc:SAML:2.0:nameid-format:kerberos",
    "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent",
    "urn:oasis:names:tc:SAML:2.0:nameid-format:transient",
];

/// How a request gets to the identity provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Binding {
    Redirect,
    Post,
}

impl Binding {
    pub(super) fn urn(self) -> &'static str {
        match self {
            Binding::Redirect => "urn:oasis:names:tc:SAML:2.0:bindings:HTTP-Redirect",
            Binding::Post => "urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST",
        }
    }
}

/// Empty texts are not set.
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub(super) struct Settings {
    pub(super) source: ProviderSource,
    /// Replaces the endpoints of the metadata.
    pub(super) sso_url: Option<Url>,
    pub(super) binding: Option<Binding>,
    pub(super) redirect_uri: String,
    entity_id: String,
    pub(super) name_id_format: String,
    /// Classes of authentication, of which the user must have used one.
    pub(super) authn_contexts: Vec<String>,
    pub(super) own_key: Option<OwnKey>,
    pub(super) signs_requests: bool,
    pub(super) wants_signed_assertion: bool,
    pub(super) wants_signed_response: bool,
    pub(super) allows_sha1: bool,
    /// In seconds.
    pub(super) clock_skew: u64,
    pub(super) attributes: AttributeMapping,
    pub(super) portal_application: Option<Url>,
}

impl Settings {
    pub(super) fn new(
        config: &mut ConfigObject<'_>,
        options: &ConnectorOptions,
    ) -> Result<Settings, ConnectorConfigError> {
        if flag(config, "insecureSkipSignatureValidation")? {
            return Err(invalid_setting(
                "insecureSkipSignatureValidation is not supported, because anybody could sign in \
                 as any user: set metadataURL or caData instead",
            ));
        }
        let allows_sha1 = flag(config, "allowSha1")?;
        if allows_sha1 {
            config.warn("allowSha1 accepts weak signatures: let the provider use SHA-256");
        }

        let sso_url = url(config, "ssoURL")?;
        let entity_id = config.string("ssoIssuer")?;
        let keys = configured_keys(config)?;
        let uses_metadata = keys.is_none();
        let signers = certificates(config, "metadataCertificate")?.unwrap_or_default();
        let reader = MetadataReader { entity_id: entity_id.clone(), signers, allows_sha1 };
        let source = match (metadata_source(config, options, reader)?, keys) {
            (Some(source), None) => source,
            (None, Some(keys)) if sso_url.is_some() => fixed_source(entity_id, keys),
            (Some(_), Some(_)) => {
                return Err(invalid_setting(
                    "ca and caData cannot be combined with metadata, which has the signing \
                     certificates; the CA of metadataURL belongs in rootCAs",
                ));
            }
            (None, _) => {
                return Err(invalid_setting(
                    "set metadataURL, metadataFile or metadata, or both ssoURL and caData",
                ));
            }
        };

        let settings = Settings {
            source,
            sso_url,
            binding: binding(config)?,
            redirect_uri: config.string("redirectURI")?,
            entity_id: config.string("entityIssuer")?,
            name_id_format: name_id_format(config)?,
            authn_contexts: config.strings("requireAuthnContext")?,
            own_key: own_key(config)?,
            signs_requests: flag(config, "signAuthnRequests")?,
            wants_signed_assertion: flag(config, "wantAssertionsSigned")?,
            wants_signed_response: flag(config, "wantResponsesSigned")?,
            allows_sha1,
            clock_skew: clock_skew(config)?,
            attributes: AttributeMapping::new(config, uses_metadata)?,
            portal_application: url(config, "portalApplicationURL")?,
        };

        if settings.signs_requests && settings.own_key.is_none() {
            return Err(invalid_setting("signAuthnRequests needs privateKey and certificate"));
        }
        if settings.authn_contexts.iter().chain([&settings.entity_id]).any(|it| has_controls(it)) {
            let reason = "entityIssuer and requireAuthnContext must have no control characters";
            return Err(invalid_setting(reason));
        }
        Ok(settings)
    }

    pub(super) fn accepts_any_issuer(&self) -> bool {
        matches!(&self.source, ProviderSource::Fixed(provider) if provider.entity_id.is_none())
    }

    /// This server's name at the identity provider.
    pub(super) fn entity_id<'a>(&'a self, callback: &'a str) -> &'a str {
        if self.entity_id.is_empty() { callback } else { &self.entity_id }
    }
}

fn has_controls(text: &str) -> bool {
    text.contains(char::is_control)
}

fn flag(config: &mut ConfigObject<'_>, key: &str) -> Result<bool, ConnectorConfigError> {
    Ok(config.boolean(key)?.unwrap_or_default())
}

fn url(config: &mut ConfigObject<'_>, key: &str) -> Result<Option<Url>, ConnectorConfigError> {
    let text = config.string(key)?;
    if text.is_empty() {
        return Ok(None);
    }
    let error = || invalid_setting(format!("{key} must be an http or https URL"));
    parse_http_url(&text).map(Some).ok_or_else(error)
}

fn certificates(
    config: &mut ConfigObject<'_>,
    key: &str,
) -> Result<Option<Vec<SigningKey>>, ConnectorConfigError> {
    let pem = config.pem(key)?;
    if pem.is_empty() {
        return Ok(None);
    }
    let keys = SigningKey::from_pem(&pem).map(Some);
    keys.map_err(|reason| invalid_setting(format!("{key}: {reason}")))
}

fn configured_keys(
    config: &mut ConfigObject<'_>,
) -> Result<Option<Vec<SigningKey>>, ConnectorConfigError> {
    match (certificates(config, "ca")?, certificates(config, "caData")?) {
        (Some(_), Some(_)) => Err(invalid_setting("set only one of ca and caData")),
        (ca, data) => Ok(ca.or(data)),
    }
}

fn fixed_source(entity_id: String, keys: Vec<SigningKey>) -> ProviderSource {
    ProviderSource::Fixed(Arc::new(Provider {
        entity_id: if entity_id.is_empty() { None } else { Some(entity_id) },
        endpoints: Vec::new(),
        keys,
        wants_signed_requests: false,
        valid_until: None,
    }))
}

fn metadata_source(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
    reader: MetadataReader,
) -> Result<Option<ProviderSource>, ConnectorConfigError> {
    let file = config.string("metadataFile")?;
    let inline = config.string("metadata")?;

    let location = match (url(config, "metadataURL")?, file.as_str(), inline.as_str()) {
        (None, "", "") => return Ok(None),
        (None, "", inline) => {
            // The metadata is read at time 0, so that a stored configuration stays valid.
            let provider = reader.read(inline.as_bytes(), 0);
            let provider = provider.map_err(|it| invalid_setting(format!("metadata: {it}")))?;
            return Ok(Some(ProviderSource::Fixed(Arc::new(provider))));
        }
        (None, file, "") => {
            let path = PathBuf::from(file);
            if !path.is_absolute() || path.extension().is_none_or(|it| it != "xml") {
                let reason = "metadataFile must be an absolute path that ends with .xml";
                return Err(invalid_setting(reason));
            }
            Location::File(path)
        }
        (Some(url), "", "") => {
            if url.scheme() != "https" && !is_loopback(&url) && reader.signers.is_empty() {
                return Err(invalid_setting(
                    "metadataURL must be an https URL, unless metadataCertificate is set",
                ));
            }
            Location::Url(url, http_client(config, options)?)
        }
        _ => return Err(invalid_setting("set only one of metadataURL, metadataFile and metadata")),
    };
    Ok(Some(ProviderSource::refreshed(location, reader)))
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn http_client(
    config: &mut ConfigObject<'_>,
    options: &ConnectorOptions,
) -> Result<HttpClient, ConnectorConfigError> {
    let roots = config.root_cas(&options.roots)?;
    HttpClient::new(&ClientTlsOptions::with_roots(&roots)).map_err(invalid_setting)
}

fn binding(config: &mut ConfigObject<'_>) -> Result<Option<Binding>, ConnectorConfigError> {
    match config.string("ssoBinding")?.to_ascii_lowercase().as_str() {
        "" => Ok(None),
        "redirect" => Ok(Some(Binding::Redirect)),
        "post" => Ok(Some(Binding::Post)),
        _ => Err(invalid_setting("ssoBinding must be redirect or post")),
    }
}

/// Accepts the URN of a format or its last part.
fn name_id_format(config: &mut ConfigObject<'_>) -> Result<String, ConnectorConfigError> {
    let text = config.string("nameIDPolicyFormat")?;
    if text.is_empty() {
        return Ok(text);
    }
    let mut formats = NAME_ID_FORMATS.iter().copied();
    let format = formats.find(|urn| *urn == text || urn.rsplit(':').next() == Some(&text));
    format.map(str::to_owned).ok_or_else(|| {
        invalid_setting("nameIDPolicyFormat must be a format such as persistent or emailAddress")
    })
}

fn own_key(config: &mut ConfigObject<'_>) -> Result<Option<OwnKey>, ConnectorConfigError> {
    let key = config.pem("privateKey")?;
    let certificate = config.pem("certificate")?;
    match (key.is_empty(), certificate.is_empty()) {
        (true, true) => Ok(None),
        (false, false) => OwnKey::new(&key, &certificate).map(Some).map_err(invalid_setting),
        _ => Err(invalid_setting("privateKey and certificate must be set together")),
    }
}

fn clock_skew(config: &mut ConfigObject<'_>) -> Result<u64, ConnectorConfigError> {
    let skew = muster_text::go_duration::parse(&config.string_or("clockSkew", "60s")?);
    let seconds = skew.ok().map(|it| it.as_secs()).filter(|it| *it <= CLOCK_SKEW_MAX);
    seconds
        .ok_or_else(|| invalid_setting("clockSkew must be a duration of at most 5m, such as 90s"))
}
