//! The names `muster::MODULE` in log filters. The target of a message starts with the name of its
//! crate, but filters are a released interface, which does not depend on where a module is.

/// Each name after `muster::`, and the target that it stands for.
const ALIASES: &[(&str, &str)] = &[
    ("actors", "muster_server::actors"),
    ("agent", "muster_agent"),
    ("api", "muster_api"),
    ("audit::sink", "muster_server::audit_sink"),
    ("backup", "muster_backup"),
    ("config", "muster_config"),
    ("context", "muster_server::context"),
    ("fleet", "muster_fleet"),
    ("identity", "muster_identity"),
    ("identity::login", "muster_server::login"),
    ("identity::provider", "muster_server::provider"),
    ("license", "muster_base::license"),
    ("net", "muster_base::net"),
    ("replica", "muster_replica"),
    ("runtime", "muster_base::runtime"),
    ("secrets", "muster_base::secrets"),
    ("web", "muster_web"),
];

/// `filter`, preceded by a directive for each target that one of its aliases selects.
pub(super) fn resolve(filter: &str) -> String {
    let directives = filter.split(',').filter_map(|text| text.trim().strip_prefix("muster::"));
    let mut directives: Vec<(&str, &str)> =
        directives.map(|text| text.split_at(text.find(['=', '[']).unwrap_or(text.len()))).collect();
    // Of two directives for one target the later one counts, which must be the more specific one.
    directives.sort_by_key(|(name, _)| name.len());
    let mut resolved = Vec::new();
    for (name, level) in directives {
        for (alias, target) in ALIASES {
            if let Some(below) = name.strip_prefix(alias).or(alias.starts_with(name).then_some(""))
            {
                resolved.push(format!("{target}{below}{level}"));
            }
        }
    }
    resolved.push(filter.to_owned());
    resolved.join(",")
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;

    #[test]
    fn aliases_select_the_modules_in_their_crates() {
        let nested = "muster::identity::provider=warn,muster::identity=debug";
        for (filter, target, is_logged) in [
            ("info,muster::api=debug", "muster_api::router", true),
            ("info,muster::api=debug", "muster_web::console", false),
            ("muster::fleet::schedule=debug", "muster_fleet::schedule", true),
            ("muster::fleet::schedule=debug", "muster_fleet::gauges", false),
            ("muster::audit=debug", "muster_server::audit_sink", true),
            ("muster::serve=debug", "muster::serve::join", true),
            ("muster=debug", "muster_api::router", true),
            ("debug,muster::net=off", "muster_base::net::dial", false),
            (nested, "muster_server::provider::tokens", false),
            (nested, "muster_server::login::flow", true),
            (nested, "muster_identity::connectors", true),
        ] {
            let targets: Targets = resolve(filter).parse().unwrap();
            assert_eq!(
                targets.would_enable(target, &Level::DEBUG),
                is_logged,
                "{filter}: {target}"
            );
        }
    }
}
