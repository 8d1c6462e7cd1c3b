//! Reads `AUTH_CLUSTER_RBAC` of Pachyderm's Helm chart: a map from principals to lists of roles, in
//! YAML or JSON.

use std::collections::BTreeMap;

use muster_text::yaml::{self, Booleans};

type Bindings = Vec<(String, Vec<String>)>;

/// Returns `None` if the text is no such map.
pub(super) fn read(text: &str) -> Option<Bindings> {
    read_each_entry(text).or_else(|| read_map(text))
}

/// Hand-written values may have uneven indentation or repeat a principal, which YAML does not allow
/// in one map. So each principal is read as a map of its own, unless it needs the other lines.
fn read_each_entry(text: &str) -> Option<Bindings> {
    let mut entries: Vec<Vec<String>> = Vec::new();
    for line in text.lines().map(str::trim) {
        if line.is_empty() || line.starts_with('#') || line == "---" {
            continue;
        }
        if line.starts_with("- ") {
            entries.last_mut()?.push(line.to_owned());
        } else {
            entries.push(vec![quote_principal(line)]);
        }
    }

    let mut bindings = Vec::new();
    for lines in entries {
        bindings.extend(read_map(&lines.join("\n"))?);
    }
    Some(bindings)
}

/// The name of a group may contain `: ` or ` #`, at which YAML would end a key without quotes.
fn quote_principal(line: &str) -> String {
    let before_roles = line.split_once('[').map_or(line, |(start, _)| start);
    let Some(principal) = before_roles.trim_end().strip_suffix(':') else {
        return line.to_owned();
    };
    if principal.contains(['"', '\'', '{']) {
        return line.to_owned();
    }
    line.replacen(principal, &format!("'{}'", principal.trim_end()), 1)
}

fn read_map(text: &str) -> Option<Bindings> {
    let value = yaml::read(text, Booleans::Strict, &|_, _| true).ok()?;
    if value.is_null() {
        return Some(Vec::new());
    }

    // A principal without a value has no roles.
    let map: BTreeMap<String, Option<Vec<String>>> = serde_json::from_value(value).ok()?;
    Some(map.into_iter().map(|(principal, roles)| (principal, roles.unwrap_or_default())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map() -> Vec<(String, Vec<String>)> {
        vec![
            ("robot:r".to_owned(), vec!["robotUser".to_owned()]),
            ("user:a@b.c".to_owned(), vec!["clusterAdmin".to_owned(), "debugger".to_owned()]),
        ]
    }

    #[test]
    fn the_formats_of_the_helm_chart_are_read() {
        for text in [
            r#"{"user:a@b.c": ["clusterAdmin", "debugger"], "robot:r": ["robotUser"]}"#,
            "robot:r:\n- robotUser\nuser:a@b.c:\n  - clusterAdmin\n  - debugger\n",
            "# roles\n'robot:r': [robotUser]\n\"user:a@b.c\": [clusterAdmin, \"debugger\"]\n",
            "robot:r: [robotUser] # why\nuser:a@b.c: # who\n- clusterAdmin # why\n- debugger\n",
            "{robot:r: [robotUser],\n user:a@b.c: [clusterAdmin,\n  debugger]}",
            "\u{feff}---\r\nrobot:r: [robotUser]\r\n\r\nuser:a@b.c: [clusterAdmin, debugger]\r\n",
            "  robot:r:\n\t- robotUser\nuser:a@b.c:\n- clusterAdmin\n   - debugger\n",
        ] {
            assert_eq!(read(text), Some(map()), "{text}");
        }
        assert_eq!(read(""), Some(Vec::new()));
        assert_eq!(read("user:a: []"), Some(vec![("user:a".to_owned(), Vec::new())]));
    }

    #[test]
    fn a_principal_may_be_repeated_or_have_no_value() {
        let first = ("user:a".to_owned(), vec!["debugger".to_owned()]);
        let second = ("user:a".to_owned(), Vec::new());
        assert_eq!(read("user:a: [debugger]\nuser:a:\n"), Some(vec![first, second]));
    }

    #[test]
    fn a_principal_needs_no_quotes() {
        for principal in ["group:Team #1", "group:Data: EU", "group:R&D, Berlin"] {
            let expected = Some(vec![(principal.to_owned(), vec!["debugger".to_owned()])]);
            assert_eq!(read(&format!("{principal}:  [debugger]")), expected);
            assert_eq!(read(&format!("---\n{principal}:\n- debugger")), expected);
        }
    }

    #[test]
    fn invalid_maps_are_rejected() {
        for text in ["user:a", "- role", "user:a: role", "{\"a\": 1}", "a: [b", "a: {b: c}"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
