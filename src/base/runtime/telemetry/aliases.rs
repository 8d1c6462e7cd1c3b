//! Names in log filters. The target of a message starts with the name of its crate, such as
//! `muster_api`, which a filter may write as `muster::api`.

/// The directives stay as they are too, because the modules of the main crate start with `muster::`.
pub(super) fn resolve(filter: &str) -> String {
    let directives = filter.split(',').filter_map(|it| it.trim().strip_prefix("muster::"));
    let mut resolved: Vec<String> = directives.map(|rest| format!("muster_{rest}")).collect();
    resolved.push(filter.to_owned());
    resolved.join(",")
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;

    #[test]
    fn a_module_of_muster_also_selects_the_crate_of_that_name() {
        for (filter, target, is_logged) in [
            ("info,muster::api=debug", "muster_api::router", true),
            ("info,muster::api=debug", "muster_web::console", false),
            ("muster::serve=debug", "muster::serve::join", true),
            ("muster=debug", "muster_api::router", true),
            ("debug,muster::base::net=off", "muster_base::net::dial", false),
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
