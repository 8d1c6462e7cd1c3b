//! Labels as people write them, in flags, forms and spreadsheets.

use std::collections::BTreeMap;

/// Follows a region or labels that only the agent of the cluster reports.
pub const REPORTED: &str = "from the agent, ignored by policies";

/// Splits `KEY=VALUE`. The server checks both parts.
pub fn parse(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("must be like team=data")?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

/// The items of a list, for [`parse`].
pub fn split(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', ';', '\n']).map(str::trim).filter(|item| !item.is_empty())
}

pub(crate) fn pairs(
    all: &BTreeMap<String, String>,
    is_wanted: impl Fn(&String) -> bool,
) -> Vec<String> {
    let labels = all.iter().filter(|(key, _)| is_wanted(key));
    labels.map(|(key, value)| format!("{key}={value}")).collect()
}

/// For people, such as `env=prod; team=data (from the agent, ignored by policies)`.
pub fn marked_labels(all: &BTreeMap<String, String>, reported_keys: &[String]) -> String {
    let assigned = pairs(all, |key| !reported_keys.contains(key)).join(",");
    let reported = pairs(all, |key| reported_keys.contains(key)).join(",");
    if reported.is_empty() {
        assigned
    } else if assigned.is_empty() {
        format!("{reported} ({REPORTED})")
    } else {
        format!("{assigned}; {reported} ({REPORTED})")
    }
}

pub(crate) fn marked(text: &str, is_reported: bool) -> String {
    if is_reported { format!("{text} ({REPORTED})") } else { text.to_owned() }
}
