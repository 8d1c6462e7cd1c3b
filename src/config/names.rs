//! Detects unknown names of settings and suggests similar ones.

use super::definitions::SETTINGS;

/// Variables that are not settings of `muster serve`.
const OTHER_VARIABLES: [&str; 7] = [
    "MUSTER_ADDRESS",
    "MUSTER_BENCH_TOKEN_FILE",
    "MUSTER_CA_CERT",
    "MUSTER_CONFIG",
    "MUSTER_JOB_TOKEN",
    "MUSTER_SERVER_CERT",
    "MUSTER_TOKEN_FILE",
];
const AGENT_PREFIX: &str = "MUSTER_AGENT_";
const TEST_PREFIX: &str = "MUSTER_TEST_";
/// The minimum similarity of a suggestion, from 0 to 1 (equal).
const SIMILARITY_MIN: f64 = 0.7;

/// The environment variable of the setting `name`.
pub(super) fn variable(name: &str) -> String {
    format!("MUSTER_{}", name.replace('-', "_").to_uppercase())
}

/// `; did you mean …?` for an unknown setting; empty if no setting is similar.
pub(super) fn suggestion(name: &str) -> String {
    most_similar(name).map_or_default(|key| format!("; did you mean {key}?"))
}

/// A warning for each `MUSTER_*` variable in `names` that is not a setting.
pub(super) fn unknown_variables(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let is_known = |name: &str| {
        OTHER_VARIABLES.contains(&name)
            || name.starts_with(AGENT_PREFIX)
            || name.starts_with(TEST_PREFIX)
            || SETTINGS.iter().any(|key| variable(key.name) == name)
    };
    let mut unknown: Vec<String> = names
        .into_iter()
        .filter(|name| {
            name.starts_with("MUSTER_") && !is_known(name) && !is_kubernetes_variable(name)
        })
        .collect();
    unknown.sort();
    let warning = |name: &String| {
        let similar = most_similar(name.trim_start_matches("MUSTER_")).map(variable);
        let hint = similar.map_or_default(|name| format!("; did you mean {name}?"));
        format!("variable {name} has no effect: there is no such setting{hint}")
    };
    unknown.iter().map(warning).collect()
}

/// Kubernetes sets these variables in every container for each service, also for one named
/// `muster`.
fn is_kubernetes_variable(name: &str) -> bool {
    let is_port = |rest: &str| rest.is_empty() || rest.starts_with('_');
    name.ends_with("_SERVICE_HOST")
        || name.split_once("_SERVICE_PORT").is_some_and(|(_, rest)| is_port(rest))
        || name.ends_with("_PORT")
        || name
            .split_once("_PORT_")
            .is_some_and(|(_, rest)| rest.starts_with(|c: char| c.is_ascii_digit()))
}

fn most_similar(name: &str) -> Option<&'static str> {
    let name = name.replace('_', "-").to_lowercase();
    let similarity = |key: &'static str| (strsim::normalized_damerau_levenshtein(&name, key), key);
    let keys = SETTINGS.iter().map(|key| similarity(key.name));
    let best = keys.max_by(|(one, _), (other, _)| one.total_cmp(other));
    best.filter(|(similarity, _)| *similarity >= SIMILARITY_MIN).map(|(_, key)| key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelled_names_get_a_suggestion() {
        assert_eq!(suggestion("data_key_file"), "; did you mean data-key-file?");
        assert_eq!(suggestion("grpc-lisen"), "; did you mean grpc-listen?");
        assert_eq!(suggestion("colour"), "");
    }

    #[test]
    fn only_unknown_muster_variables_cause_warnings() {
        let names = [
            "MUSTER_GRPC_LISTN",
            "MUSTER_COLOUR",
            "MUSTER_DATA",
            "MUSTER_CONFIG",
            "MUSTER_AGENT_ID",
            "PATH",
            "MUSTER_SERVICE_HOST",
            "MUSTER_SERVICE_PORT",
            "MUSTER_SERVICE_PORT_GRPC",
            "MUSTER_PORT",
            "MUSTER_PORT_31650_TCP_ADDR",
            "MUSTER_PEERS_SERVICE_HOST",
        ];
        let warnings = unknown_variables(names.map(str::to_owned));
        assert_eq!(
            warnings,
            [
                "variable MUSTER_COLOUR has no effect: there is no such setting",
                "variable MUSTER_GRPC_LISTN has no effect: there is no such setting; did you mean \
                 MUSTER_GRPC_LISTEN?",
            ]
        );
    }
}
