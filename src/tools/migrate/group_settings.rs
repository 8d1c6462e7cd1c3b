//! The settings of a running group that decide which steps of an import it accepts.

use muster_cli::client::connect::Server;
use muster_cli::client::remote::request_failure;
use muster_cli::output::Failure;
use muster_proto::v1::{DiagnosticsRequest, StatusRequest};

use super::step::Step;

/// The settings of the replica that gets the requests. The default value stands for unknown
/// settings, and accepts everything.
#[derive(Debug, Default)]
pub(crate) struct GroupSettings {
    /// In the format of `muster serve --print-config`.
    printed: String,
    lacks_data_key: bool,
}

impl GroupSettings {
    /// Fails unless the server is Muster: the enterprise context may still point to the previous
    /// server, which must not be changed.
    pub(super) async fn read(server: &Server) -> Result<GroupSettings, Failure> {
        let mut api = server.replica();
        let status = server.call(api.status(StatusRequest {})).await;
        let status = status.map_err(|it| request_failure(server, "cannot import into", &it))?;
        let request = DiagnosticsRequest { only_metrics: false };
        // Without the settings, the import still reports each step that the group rejects.
        Ok(match server.call(api.diagnostics(request)).await {
            Ok(it) => {
                GroupSettings { printed: it.settings, lacks_data_key: status.data_key.is_empty() }
            }
            Err(_) => GroupSettings::default(),
        })
    }

    /// Why the group would reject or undo a valid step, with the remedy.
    pub(super) fn refusal(&self, step: &Step) -> Option<&'static str> {
        if is_mock(step) && self.has_line("allow-mock-connectors = true") == Some(false) {
            Some("it is only for tests, and the group allows no mock connectors")
        } else if matches!(step, Step::Connector(_)) && self.has_variable("IDP_CONNECTORS") {
            Some("the group takes its connectors from IDP_CONNECTORS: add it there")
        } else if matches!(step, Step::Provider(_)) && self.has_variable("IDP_CONFIG") {
            Some("the group takes it from IDP_CONFIG: set it there")
        } else if matches!(step, Step::Roles { .. }) && self.has_variable("AUTH_CLUSTER_RBAC") {
            Some("the group takes its role bindings from AUTH_CLUSTER_RBAC: add it there")
        } else if self.lacks_data_key && has_encrypted_secret(step) {
            Some("the group has no data key: set --data-key-file, and import again")
        } else {
            None
        }
    }

    /// The root token is not refused, because the variable may have the imported one already.
    pub(super) fn note(&self) -> Option<String> {
        let note = "the group has AUTH_ROOT_TOKEN, so its next start deletes other root tokens";
        self.has_variable("AUTH_ROOT_TOKEN").then(|| note.to_owned())
    }

    fn has_variable(&self, name: &str) -> bool {
        self.has_line(&format!("# {name} is set")) == Some(true)
    }

    /// `None` if the settings are unknown.
    fn has_line(&self, start: &str) -> Option<bool> {
        (!self.printed.is_empty()).then(|| self.printed.lines().any(|it| it.starts_with(start)))
    }
}

pub(super) fn is_mock(step: &Step) -> bool {
    matches!(step, Step::Connector(connector) if connector.r#type.starts_with("mock"))
}

fn has_encrypted_secret(step: &Step) -> bool {
    matches!(step, Step::Client(_) | Step::Connector(_))
        || matches!(step, Step::Login(login) if !login.client_secret.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_binding_that_the_next_start_would_delete_is_refused() {
        let roles = vec!["clusterAdmin".to_owned()];
        let step = Step::Roles { principal: "group:operators".to_owned(), roles };
        let printed = "# AUTH_CLUSTER_RBAC is set in the environment\n".to_owned();
        let settings = GroupSettings { printed, lacks_data_key: false };

        assert!(settings.refusal(&step).unwrap().contains("AUTH_CLUSTER_RBAC: add it there"));
        assert_eq!(GroupSettings::default().refusal(&step), None);
    }
}
