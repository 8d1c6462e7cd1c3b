//! Recognizes a reference to a variable that nothing has expanded. As a secret, it would work, and anybody
//! who can read the template could guess it.

/// How the error about such a secret continues after its name.
pub const UNEXPANDED: &str =
    "is the name of a variable, which Muster does not expand: write the secret itself";

/// The forms of shells and GitHub Actions, of Kubernetes, and of Helm.
const BRACKETS: [(&str, &str); 3] = [("${", "}"), ("$(", ")"), ("{{", "}}")];

/// Without brackets, only names in capitals count, because a password may well start with a dollar sign.
pub fn is_unexpanded(text: &str) -> bool {
    let text = text.trim();
    let inside = |start, end| text.strip_prefix(start)?.strip_suffix(end);
    let is_capital = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_uppercase())
            && name.chars().all(|it| it.is_ascii_uppercase() || it.is_ascii_digit() || it == '_')
    };
    BRACKETS.iter().any(|(start, end)| inside(*start, *end).is_some_and(|it| !it.is_empty()))
        || inside("$", "").or_else(|| inside("%", "%")).is_some_and(is_capital)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_references_are_variables() {
        for text in [
            "$LDAP_PW",
            "${PW2}",
            "${pw:-x}",
            "$(PW)",
            "${{ secrets.PW }}",
            "{{ .Values.pw }}",
            "%PW%",
            "${PW}\n",
        ] {
            assert!(is_unexpanded(text), "{text}");
        }
        for text in ["", "$", "${}", "$ecret", "PW", "a${PW}", "$2a$10$ABC", "%"] {
            assert!(!is_unexpanded(text), "{text}");
        }
    }
}
