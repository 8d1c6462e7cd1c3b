//! The texts of a cluster in one allocation. Five strings of their own would need a third of the
//! memory of a fleet.

use std::fmt;

/// Adds its value to a length, which continues in the next byte.
const MORE: u8 = 0x7f;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Texts<'a> {
    pub(crate) version: &'a str,
    pub(crate) client_id: &'a str,
    pub(crate) address: &'a str,
    pub(crate) user_address: &'a str,
    pub(crate) deployment_id: &'a str,
}

/// Each text follows its length, which is the sum of ASCII bytes.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PackedTexts(Box<str>);

impl Texts<'_> {
    pub(crate) fn pack(self) -> PackedTexts {
        let Texts { version, client_id, address, user_address, deployment_id } = self;
        let texts = [version, client_id, address, user_address, deployment_id];
        let more = usize::from(MORE);
        let bytes = texts.iter().map(|text| text.len() / more + 1 + text.len()).sum();
        let mut packed = String::with_capacity(bytes);
        for text in texts {
            packed.extend(std::iter::repeat_n(char::from(MORE), text.len() / more));
            packed.push(char::from(u8::try_from(text.len() % more).unwrap_or(0)));
            packed.push_str(text);
        }
        PackedTexts(packed.into_boxed_str())
    }
}

impl PackedTexts {
    pub(crate) fn unpack(&self) -> Texts<'_> {
        let mut rest = &*self.0;
        let mut next = || take_text(&mut rest).unwrap_or_default();
        Texts {
            version: next(),
            client_id: next(),
            address: next(),
            user_address: next(),
            deployment_id: next(),
        }
    }

    /// The first two texts, which each heartbeat is compared with.
    pub(crate) fn version_and_client(&self) -> [&str; 2] {
        let mut rest = &*self.0;
        [(); 2].map(|()| take_text(&mut rest).unwrap_or_default())
    }
}

fn take_text<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let more = rest.bytes().take_while(|byte| *byte == MORE).count();
    let length = more * usize::from(MORE) + usize::from(*rest.as_bytes().get(more)?);
    let (text, after) = rest.get(more + 1..)?.split_at_checked(length)?;
    *rest = after;
    Some(text)
}

impl fmt::Debug for PackedTexts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.unpack().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_any_length_and_content_are_unpacked_unchanged() {
        for length in [0, 1, 126, 127, 128, 254, 4096] {
            for letter in ["a", "\0", "\u{7f}", "é"] {
                let text = letter.repeat(length);
                let outer = Texts { version: &text, deployment_id: &text, ..Texts::default() };
                let inner = Texts { client_id: "c", address: &text, user_address: "ü", ..outer };
                for texts in [outer, inner] {
                    assert_eq!(texts.pack().unpack(), texts);
                }
            }
        }
    }
}
