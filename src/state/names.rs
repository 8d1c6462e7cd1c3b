//! Rejects new names with invisible or bidirectional characters: two names must not look the same,
//! and no name may reverse the text around it. Existing names stay valid. Names from identity
//! providers are not checked.

use muster_log::{Rejection, RejectionKind};
use muster_text::escape;

use crate::level::Feature;
use crate::{State, rejection};

pub(super) fn check_visible(field: &'static str, text: &str) -> Result<(), Rejection> {
    if text.chars().any(escape::is_invisible) {
        return Err(rejection::with_subject(RejectionKind::FieldHasControlCharacters, field));
    }
    Ok(())
}

/// Which invisible characters a description or a reason may contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoteRule {
    /// No invisible character is allowed. This is the rule below `Feature::ComposedEmoji`.
    None,
    /// Only characters that compose an emoji are allowed: joiners, style selectors and flag tags.
    WithinEmoji,
}

impl NoteRule {
    pub(crate) fn of(state: &State) -> NoteRule {
        if !state.has(Feature::ComposedEmoji) {
            return NoteRule::None;
        }
        NoteRule::WithinEmoji
    }

    pub(crate) fn check(self, field: &'static str, text: &str) -> Result<(), Rejection> {
        if self == NoteRule::WithinEmoji && !escape::has_hidden_characters(text) {
            return Ok(());
        }
        check_visible(field, text)
    }
}
