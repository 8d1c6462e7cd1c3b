//! The API's texts are also read by programs. Pages show their constants and durations in plain words.

use muster_state::events::{all_kinds, kind_name};
use muster_text::go_duration;
use muster_views::fleet::with_silenced;

use super::text::{count, sentence};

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

/// The sentence of an event or an incident.
pub(super) fn message(text: &str, subject: &str) -> String {
    sentence(&plain(text, subject))
}

/// The words of the `subject`, which is a user's text, stay as they are.
pub(super) fn plain(text: &str, subject: &str) -> String {
    let text = with_silenced(text, subject);
    let words = text.split(' ').map(|part| {
        let word = part.trim_matches(['(', ')', ',', ':', ';']);
        match constant_in_words(word).or_else(|| duration_in_words(word)) {
            Some(new) if !subject.split(' ').any(|own| own == word) => part.replace(word, &new),
            _ => part.to_owned(),
        }
    });
    words.collect::<Vec<_>>().join(" ").replace("up to 0s", "less than a second")
}

/// The type of an event, such as `LicenseExpiring`.
fn constant_in_words(word: &str) -> Option<String> {
    let is_type =
        word.starts_with(char::is_uppercase) && all_kinds().any(|kind| kind_name(kind) == word);
    is_type.then(|| name(word).to_lowercase())
}

/// Shortens a duration that is in milliseconds or ends with zeros, such as `3000ms` or `24h00m`.
fn duration_in_words(word: &str) -> Option<String> {
    if !["ms", "m00s", "h00m"].iter().any(|end| word.ends_with(end)) {
        return None;
    }
    let duration = go_duration::parse(word).ok()?;
    Some(match duration.as_secs() {
        seconds if seconds == 0 || seconds % 60 != 0 => format!("{}s", duration.as_secs_f64()),
        seconds if seconds % 86_400 == 0 => count(seconds / 86_400, "day"),
        seconds if seconds % 3600 == 0 => format!("{}h", seconds / 3600),
        seconds => format!("{}m", seconds / 60),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constants_and_durations_become_words_except_in_the_subject() {
        assert_eq!(name("RECEIVER_UNKNOWN"), "Receiver unknown");
        for (text, expected) in [
            (
                "incident 1 (ClusterFlappingStarted QuotaNear)",
                "incident 1 (cluster flapping started QuotaNear)",
            ),
            ("for 24h00m, interval 3000ms; 500ms 5m00s", "for 1 day, interval 3s; 0.5s 5m"),
            ("updated: muted for 1h00m", "updated: silenced for 1h"),
            ("updated: unmuted, region eu", "updated: no longer silenced, region eu"),
            ("2h05m of  problems", "2h05m of  problems"),
        ] {
            assert_eq!(plain(text, "QuotaNear"), expected);
        }
    }
}
