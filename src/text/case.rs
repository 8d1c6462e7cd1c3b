//! Compares names without regard to case, in all scripts.

/// The dot that `İ` leaves in lower case.
const DOT_ABOVE: char = '\u{307}';

/// Passes through the upper case, where `ς` and `σ`, and `ß` and `ss`, are equal.
fn folded(name: &str) -> impl Iterator<Item = char> {
    let letters = name.chars().flat_map(|letter| {
        let is_kept = is_newer_than_stored_names(letter);
        let upper = letter.to_lowercase().flat_map(char::to_uppercase);
        let changed = upper.flat_map(char::to_lowercase).filter(move |_| !is_kept);
        is_kept.then_some(letter).into_iter().chain(changed)
    });
    letters.filter(|letter| *letter != DOT_ABOVE)
}

/// Stored names are folded by Unicode 17, which does not have these letters.
fn is_newer_than_stored_names(letter: char) -> bool {
    matches!(letter, '\u{a7dd}' | '\u{a7e2}' | '\u{ab6c}' | '\u{ab6d}' | '\u{1df40}'..='\u{1df95}')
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
    fn all_characters_are_folded_as_in_stored_names() {
        let mut checksum = 0_u64;
        for letter in '\0'..=char::MAX {
            let folded = fold(&letter.to_string());
            for number in folded.chars().map(u64::from).chain([u64::from(letter.is_whitespace())]) {
                checksum = checksum.wrapping_mul(31).wrapping_add(number);
            }
        }
        assert_eq!(
            checksum, 3_534_657_379_676_529_746,
            "add the new letters to `is_newer_than_stored_names`"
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
