//! Released names in log filters. The target of a message starts with the name of its crate, but
//! filters are an interface, which does not depend on where a module is.

/// Each name with the module that it selects.
const ALIASES: &[(&str, &str)] = &[
    ("muster::actors", "muster_actors"),
    ("muster::agent", "muster_agent"),
    ("muster::api", "muster_api"),
    ("muster::audit::sink", "muster_actors::audit_sink"),
    ("muster::backup", "muster_backup"),
    ("muster::config", "muster_config"),
    ("muster::context", "muster_actors::context"),
    ("muster::fleet", "muster_monitoring"),
    ("muster::fleet::notifications", "muster_notifications"),
    ("muster::identity", "muster_identity"),
    ("muster::identity::login", "muster_login::relying_party"),
    ("muster::identity::provider", "muster_login::provider"),
    ("muster::identity::provider::backchannel", "muster_actors::identity::backchannel"),
    ("muster::identity::provider::connector_", "muster_actors::context::connector_"),
    ("muster::license", "muster_base::license"),
    ("muster::net", "muster_base::net"),
    ("muster::replica", "muster_replica"),
    ("muster::runtime", "muster_base::runtime"),
    ("muster::secrets", "muster_base::secrets"),
    ("muster::web", "muster_web"),
    ("muster_fleet", "muster_monitoring"),
    ("muster_fleet::notifications", "muster_notifications"),
    ("muster_server", "muster_actors"),
    ("muster_server::actors", "muster_actors"),
    ("muster_server::login", "muster_login::relying_party"),
    ("muster_server::provider", "muster_login::provider"),
    ("muster_server::provider::backchannel", "muster_actors::identity::backchannel"),
    ("muster_server::provider::connector_", "muster_actors::context::connector_"),
];

pub(super) fn resolve(filter: &str) -> String {
    let mut directives: Vec<(&str, &str)> = filter.split(',').map(name_and_level).collect();
    // A name without a module, such as `muster`, selects all crates by itself.
    directives.retain(|(name, _)| name.len() > "muster_".len());
    // Of two directives for one target the later one counts, which must be the more specific one.
    directives.sort_by_key(|(name, _)| name.len());

    let mut resolved = Vec::new();
    for (name, level) in directives {
        for (alias, target) in ALIASES {
            if let Some(below) = name.strip_prefix(alias) {
                resolved.push(format!("{target}{below}{level}"));
            } else if alias.starts_with(name) {
                resolved.push(format!("{target}{level}"));
            }
        }
    }
    resolved.push(filter.to_owned());
    resolved.join(",")
}

fn name_and_level(directive: &str) -> (&str, &str) {
    let directive = directive.trim();
    directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()))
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
            ("muster::fleet::schedule=debug", "muster_monitoring::schedule", true),
            ("muster::fleet::schedule=debug", "muster_monitoring::gauges", false),
            ("muster::audit=debug", "muster_actors::audit_sink", true),
            ("muster::serve=debug", "muster::serve::join", true),
            ("muster_server::actors::session=debug", "muster_actors::session", true),
            ("muster_server=debug", "muster_login::provider::tokens", true),
            ("muster_fleet=debug", "muster_notifications::sender", true),
            ("muster=debug", "muster_api::router", true),
            ("debug,muster::net=off", "muster_base::net::dial", false),
            (nested, "muster_login::provider::tokens", false),
            (nested, "muster_login::relying_party::flow", true),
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
