//! Rejects new names with invisible or bidirectional characters: two names must not look the same,
//! and no name may reverse the text around it. Existing names stay valid. Names from identity
//! providers are not checked.

use muster_log::{Rejection, RejectionKind};
use muster_text::escape;

use crate::auth::bindings::Resource;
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

/// A principal that has roles or a token exists already.
pub(super) fn check_principal_visible(
    state: &State,
    field: &'static str,
    name: &str,
) -> Result<(), Rejection> {
    let auth = state.auth();
    let has_roles = || {
        auth.bindings().get(&Resource::Cluster).is_some_and(|binding| binding.contains_key(name))
    };
    let has_token =
        || auth.tokens().by_subject_prefix(name).any(|(_, token)| *token.subject == *name);
    check_visible(field, name)
        .or_else(|rejection| if has_roles() || has_token() { Ok(()) } else { Err(rejection) })
}

pub(super) fn check_group_visible(state: &State, name: &str) -> Result<(), Rejection> {
    let has_members = || state.auth().groups().members(name).next().is_some();
    check_visible("group", name)
        .or_else(|rejection| if has_members() { Ok(()) } else { Err(rejection) })
}
