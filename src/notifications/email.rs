//! Messages as e-mail in plain text.

use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use muster_base::secrets::entropy;

use super::message::SendError;
use super::text::Text;

/// Whether e-mail can be sent from or to this address.
pub fn is_email_address(text: &str) -> bool {
    text.parse::<Mailbox>().is_ok()
}

/// The recipients of a receiver. The state can hold addresses to which no e-mail can be sent, because
/// its replicated rule is less strict than the mail library.
pub(super) struct Addresses<'a> {
    valid: Vec<Mailbox>,
    invalid: Vec<&'a str>,
}

impl Addresses<'_> {
    pub(super) fn parse(stored: &[String]) -> Addresses<'_> {
        let mut addresses = Addresses { valid: Vec::new(), invalid: Vec::new() };
        for address in stored {
            match address.parse() {
                Ok(mailbox) => addresses.valid.push(mailbox),
                Err(_) => addresses.invalid.push(address),
            }
        }
        addresses
    }

    pub(super) fn check_all_valid(&self) -> Result<(), SendError> {
        if self.invalid.is_empty() {
            return Ok(());
        }
        Err(SendError::Undeliverable(format!(
            "no e-mail can be sent to {}: correct the address, or remove it from the receiver",
            self.invalid.join(", ")
        )))
    }
}

/// An e-mail to the valid recipients, of which there must be one.
pub(super) fn compose(
    text: &Text,
    sender: &str,
    recipients: &Addresses<'_>,
) -> Result<lettre::Message, SendError> {
    if recipients.valid.is_empty() {
        recipients.check_all_valid()?;
    }
    let from: Mailbox = sender.parse().map_err(|_| {
        SendError::Rejected(format!("no e-mail can be sent from {sender}: correct the address"))
    })?;

    // This header prevents automatic replies, such as from absent recipients (RFC 3834).
    let automatic = HeaderName::new_from_ascii_str("Auto-Submitted");
    let automatic = HeaderValue::new(automatic, "auto-generated".to_owned());
    let mut email = lettre::Message::builder().raw_header(automatic);
    for mailbox in &recipients.valid {
        email = email.to(mailbox.clone());
    }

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
        let stored = ["a@corp.example", "b@corp.example"].map(str::to_owned);
        let recipients = Addresses::parse(&stored);
        for notices in full_messages() {
            let text = Text::of(&Message::Digest(notices), DETAILS_MAX, &long_origin()).unwrap();
            let email = compose(&text, "Muster <muster@corp.example>", &recipients).unwrap();
            assert_eq!(email.envelope().to().len(), 2);
            let sent = String::from_utf8(email.formatted()).unwrap();
            assert!(sent.is_ascii() && sent.lines().all(|line| line.len() <= 998));
            let (head, _) = sent.split_once("\r\n\r\n").unwrap();
            assert!(head.contains("Content-Type: text/plain") && !head.contains("\nBcc"), "{head}");
        }
    }

    #[test]
    fn an_invalid_address_does_not_stop_the_other_recipients() {
        let digest = Message::Digest(full_messages().into_iter().next().unwrap());
        let text = Text::of(&digest, DETAILS_MAX, &long_origin()).unwrap();
        let stored = ["ops@corp-.example", "b@corp.example"].map(str::to_owned);

        let both = Addresses::parse(&stored);
        let email = compose(&text, "muster@corp.example", &both).unwrap();
        assert_eq!(email.envelope().to(), ["b@corp.example".parse().unwrap()]);
        let error = both.check_all_valid().unwrap_err();
        assert!(error.text().starts_with("no e-mail can be sent to ops@corp-.example:"));

        // The dispatcher skips an undeliverable recipient, but would retry after other errors.
        let alone = compose(&text, "muster@corp.example", &Addresses::parse(&stored[..1]));
        assert!(matches!(alone, Err(SendError::Undeliverable(_))));
    }
}
