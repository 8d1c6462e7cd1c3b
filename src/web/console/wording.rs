//! The API's constants in plain words.

/// `ClusterLost` and `CLUSTER_LOST` become `Cluster lost`.
pub(super) fn name(constant: &str) -> String {
    let mut words = String::new();
    let mut previous = ' ';
    for letter in constant.replace('_', " ").chars() {
        if letter.is_uppercase() && previous.is_lowercase() {
            words.push(' ');
        }
        words.push(if words.is_empty() { letter } else { letter.to_ascii_lowercase() });
        previous = letter;
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constants_become_words() {
        assert_eq!(["RECEIVER_UNKNOWN", "QuotaNear"].map(name), ["Receiver unknown", "Quota near"]);
    }
}
