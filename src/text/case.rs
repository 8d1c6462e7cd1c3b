//! Compares names without regard to case, in all scripts.

/// The dot that `İ` leaves in lower case.
const DOT_ABOVE: char = '\u{307}';

/// Passes through the upper case, where `ς` and `σ`, and `ß` and `ss`, are equal.
fn folded(name: &str) -> impl Iterator<Item = char> {
    let upper = name.chars().flat_map(char::to_lowercase).flat_map(char::to_uppercase);
    upper.flat_map(char::to_lowercase).filter(|letter| *letter != DOT_ABOVE)
}

/// A text that is equal for all spellings of a name. It is stored, so it must not change.
pub fn fold(name: &str) -> String {
    if name.is_ascii() {
        return name.to_ascii_lowercase();
    }
    folded(name).collect()
}

pub fn is_same(one: &str, other: &str) -> bool {
    if one.is_ascii() && other.is_ascii() {
        return one.eq_ignore_ascii_case(other);
    }
    folded(one).eq(folded(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tables of `to_lowercase`, `to_uppercase` and `is_whitespace` come with the compiler. With
    /// other tables, replicas of two releases would store different names for one log entry.
    #[test]
    fn the_compiler_has_the_unicode_version_of_the_stored_names() {
        assert_eq!(
            char::UNICODE_VERSION,
            (17, 0, 0),
            "fold the letters that the new version adds or changes as before, and only then change \
             this test"
        );
    }

    #[test]
    fn only_the_case_is_ignored() {
        for (one, other) in [
            ("Ann", "aNN"),
            ("Özlem", "özlem"),
            ("ΝΊΚΟΣ", "νίκος"),
            ("İpek", "ipek"),
            ("WEIẞ", "weiß"),
        ] {
            assert!(is_same(one, other) && fold(one) == fold(other), "{one}");
        }
        assert!(!is_same("özlem", "ozlem") && !is_same("ann", "anne"));
    }
}
