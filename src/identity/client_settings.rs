//! The settings of a client between the API and the log.

use muster_base::net::http_client::check_address;
use muster_log as log;
use muster_types::v1::ClientSettings;
use url::Url;

/// Validates settings. The error is a sentence for the administrator.
pub fn check(given: ClientSettings) -> Result<log::ClientSettings, &'static str> {
    if given.public && given.client_credentials {
        return Err("a public client has no credentials: remove public or client_credentials");
    }
    if !given.post_logout_redirect_uris.iter().all(|uri| is_valid_redirect(uri)) {
        return Err("post_logout_redirect_uris must be absolute addresses without a fragment");
    }
    let backchannel = &given.backchannel_logout_uri;
    if !backchannel.is_empty() && !is_valid_backchannel(backchannel) {
        return Err(
            "backchannel_logout_uri must be an HTTP URL without password, fragment or link-local address",
        );
    }

    Ok(log::ClientSettings {
        is_public: given.public,
        allows_device_flow: given.device_flow,
        allows_client_credentials: given.client_credentials,
        post_logout_redirect_uris: given.post_logout_redirect_uris,
        backchannel_logout_uri: given.backchannel_logout_uri,
    })
}

fn is_valid_redirect(uri: &str) -> bool {
    let Some(url) = parse_without_fragment(uri) else { return false };
    !["javascript", "data"].contains(&url.scheme()) && !uri.contains(char::is_control)
}

fn is_valid_backchannel(uri: &str) -> bool {
    let Some(url) = parse_without_fragment(uri) else { return false };
    let has_credentials = !url.username().is_empty() || url.password().is_some();
    ["http", "https"].contains(&url.scheme()) && !has_credentials && check_address(&url).is_ok()
}

fn parse_without_fragment(uri: &str) -> Option<Url> {
    Url::parse(uri).ok().filter(|url| url.fragment().is_none())
}

/// The settings of a new client; none if they are the defaults. As in Dex, a client that is given a
/// secret must always send it.
pub fn of_new_client(
    given: ClientSettings,
    has_secret: bool,
) -> Result<Option<log::ClientSettings>, &'static str> {
    let checked = check(ClientSettings { public: given.public && !has_secret, ..given })?;
    if checked == log::ClientSettings::default() {
        return Ok(None);
    }
    Ok(Some(checked))
}

pub fn of_client(client: &log::OidcClient) -> ClientSettings {
    let stored = client.settings.clone().unwrap_or_default();
    ClientSettings {
        public: stored.is_public,
        device_flow: stored.allows_device_flow,
        client_credentials: stored.allows_client_credentials,
        post_logout_redirect_uris: stored.post_logout_redirect_uris,
        backchannel_logout_uri: stored.backchannel_logout_uri,
    }
}
