//! Client authentication at the token endpoint (RFC 6749, section 2.3.1): HTTP Basic, or parameters
//! in the form, but not both.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_log::OidcClient;
use muster_state::secret::{is_same, token_digest, without_line_break};
use muster_text::variable;
use url::form_urlencoded;

use super::authorization_request::Parameters;
use super::tokens::TokenError;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClientCredentials {
    pub(super) client_id: String,
    /// The secret, decoded and unchanged: some applications do not encode it.
    secrets: Vec<String>,
}

impl ClientCredentials {
    pub(super) fn has_no_secret(&self) -> bool {
        self.secrets.iter().all(String::is_empty)
    }
}

pub(super) fn parse_credentials(
    authorization: Option<&str>,
    form: &Parameters,
) -> Result<ClientCredentials, TokenError> {
    let id = form.get("client_id");
    let secret = form.get("client_secret");
    let Some(authorization) = authorization else {
        return Ok(ClientCredentials {
            client_id: id.to_owned(),
            secrets: vec![secret.to_owned()],
        });
    };
    if !secret.is_empty() {
        return Err(TokenError::InvalidRequest(
            "client_secret is in both the Authorization header and the form",
        ));
    }
    let (scheme, basic) = authorization.split_once(' ').ok_or(TokenError::InvalidClient)?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return Err(TokenError::InvalidClient);
    }

    let basic = STANDARD.decode(basic.trim()).map_err(|_| TokenError::InvalidClient)?;
    let basic = String::from_utf8(basic).map_err(|_| TokenError::InvalidClient)?;
    let (client, secret) = basic.split_once(':').ok_or(TokenError::InvalidClient)?;
    let client = decode_form_value(client);
    if !id.is_empty() && id != client {
        return Err(TokenError::InvalidRequest("client_id differs from the Authorization header"));
    }
    Ok(ClientCredentials {
        client_id: client,
        secrets: vec![decode_form_value(secret), secret.to_owned()],
    })
}

/// Decodes a user name or password of HTTP Basic, which is form-encoded.
fn decode_form_value(text: &str) -> String {
    let escaped = text.replace('&', "%26").replace('=', "%3D");
    form_urlencoded::parse(escaped.as_bytes())
        .next()
        .map_or_else(String::new, |(name, _)| name.into())
}

/// Verifies the secret. Takes as long for an unknown client.
pub(super) fn is_authenticated(
    shown: &ClientCredentials,
    client: Option<&OidcClient>,
    secret: &str,
) -> bool {
    // Applications that read the secret from a variable may send it with a line break.
    let digest = |secret: &str| token_digest(without_line_break(secret));
    let expected = digest(secret);
    let matches = shown.secrets.iter().filter(|shown| is_same(&expected, &digest(shown)));
    matches.count() > 0
        && client.is_some()
        && !secret.is_empty()
        && !variable::is_unexpanded(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn basic(text: &str, form: &str) -> Result<ClientCredentials, TokenError> {
        parse_credentials(
            Some(&format!("Basic {}", STANDARD.encode(text))),
            &Parameters::parse(form),
        )
    }

    #[test]
    fn secrets_are_accepted_encoded_or_not() {
        let client = OidcClient::default();
        let is_shown =
            |shown: &ClientCredentials, secret| is_authenticated(shown, Some(&client), secret);
        for (written, secret) in [
            ("pachd:hush", "hush"),
            ("pachd:a%3Ab%25%C3%A9+c", "a:b%é c"),
            ("pachd:a:b+c=&", "a:b+c=&"),
        ] {
            let shown = basic(written, "client_id=pachd").unwrap();
            assert_eq!(shown.client_id, "pachd");
            assert!(is_shown(&shown, secret), "{written}");
            assert!(!is_shown(&shown, "other"), "{written}");
        }
        let form =
            parse_credentials(None, &Parameters::parse("client_id=pachd&client_secret=a%3Ab"))
                .unwrap();
        assert!(is_shown(&form, "a:b"));
        assert!(!is_authenticated(&form, None, "a:b"));
    }

    #[test]
    fn empty_secrets_are_rejected() {
        let none = parse_credentials(None, &Parameters::parse("client_id=pachd")).unwrap();
        assert!(!is_authenticated(&none, Some(&OidcClient::default()), ""));
    }

    #[test]
    fn conflicting_credentials_are_rejected() {
        let refused = basic("pachd:hush", "client_secret=hush").unwrap_err();
        assert!(matches!(refused, TokenError::InvalidRequest(_)));
        assert!(matches!(basic("pachd:hush", "client_id=x"), Err(TokenError::InvalidRequest(_))));
        for bad in ["Bearer x", "Basic", "Basic !", "Basic cGFjaGQ"] {
            assert_eq!(
                parse_credentials(Some(bad), &Parameters::default()),
                Err(TokenError::InvalidClient),
                "{bad}"
            );
        }
    }
}
