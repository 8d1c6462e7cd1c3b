//! Messages as e-mail in plain text.

use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use muster_base::secrets::entropy;
use muster_log::ReceiverSettings;

use super::message::SendError;
use super::text::Text;

pub(super) fn compose(
    text: &Text,
    settings: &ReceiverSettings,
) -> Result<lettre::Message, SendError> {
    let invalid = |what: &str| SendError::Rejected(format!("{what} is invalid: set it again"));

    // This header prevents automatic replies, such as from absent recipients (RFC 3834).
    let automatic = HeaderName::new_from_ascii_str("Auto-Submitted");
    let automatic = HeaderValue::new(automatic, "auto-generated".to_owned());
    let mut email = lettre::Message::builder().raw_header(automatic);
    for address in &settings.email_to {
        email = email.to(address.parse().map_err(|_| invalid("the address of a recipient"))?);
    }
    let from: Mailbox =
        settings.email_from.parse().map_err(|_| invalid("the address of the sender"))?;

    email
        .message_id(Some(format!("<{}@{}>", entropy::uuid(), from.email.domain())))
        .from(from)
        // The space prevents mail programs from decoding `=?…?=` as an encoded word (RFC 2047).
        .subject(text.title.replace("=?", "= ?"))
        .header(ContentType::TEXT_PLAIN)
        .body(body(text))
        .map_err(|error| SendError::Rejected(error.to_string()))
}

pub(super) fn body(text: &Text) -> String {
    let details = text.details.iter().map(|lines| lines.join("\n"));
    let links = text.links.iter().map(|link| format!("{}: {}", link.label, link.url));
    let paragraphs: Vec<String> = details.chain(text.lists.iter().cloned()).chain(links).collect();
    paragraphs.join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Message;
    use crate::samples::{full_messages, long_origin};
    use crate::text::DETAILS_MAX;

    #[test]
    fn text_of_clusters_adds_no_header_and_no_long_line() {
        let settings = ReceiverSettings {
            email_from: "Muster <muster@corp.example>".to_owned(),
            email_to: vec!["a@corp.example".to_owned(), "b@corp.example".to_owned()],
            ..ReceiverSettings::default()
        };
        for notices in full_messages() {
            let text = Text::of(&Message::Digest(notices), DETAILS_MAX, &long_origin()).unwrap();
            let email = compose(&text, &settings).unwrap();
            assert_eq!(email.envelope().to().len(), 2);
            let sent = String::from_utf8(email.formatted()).unwrap();
            assert!(sent.is_ascii() && sent.lines().all(|line| line.len() <= 998));
            let (head, _) = sent.split_once("\r\n\r\n").unwrap();
            assert!(head.contains("Content-Type: text/plain") && !head.contains("\nBcc"), "{head}");
        }
    }
}
