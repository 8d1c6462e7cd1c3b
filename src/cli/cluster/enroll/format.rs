//! The plan and the result of an enrollment, as text and as JSON.

use std::collections::BTreeMap;

use muster_agent::ROBOT;
use muster_pachyderm::auth_v2::OidcConfig;
use muster_pachyderm::enterprise_v2::State;
use muster_proto::v1::EnrollAction;
use muster_views::management::attributes_text;
use muster_views::shell::quote;
use serde::Serialize;

use super::Enrollment;
use super::folder::{CA, CONSOLE_SECRET, CREDENTIALS, ROOT_TOKEN};
use super::plan::EnrollPlan;
use crate::arguments::confirm::ConfirmOptions;
use crate::cluster::effects::{self, EffectJson};
use crate::format::table::{or_dash, properties};
use crate::output;
use muster_views::default_roles::DEFAULT_ROLES;

#[derive(Serialize)]
pub(super) struct EnrollmentJson<'a> {
    id: &'a str,
    dry_run: bool,
    changes: &'a [String],
    region: &'a str,
    tier: &'a str,
    labels: &'a BTreeMap<String, String>,
    policies: &'a [String],
    effects: Option<Vec<EffectJson<'a>>>,
    clients: Vec<&'a String>,
    credentials_file: String,
    root_token_file: Option<String>,
    kubernetes_commands: [String; 2],
    agent_command: String,
}

impl Enrollment<'_> {
    /// The changes in the order in which they are made; empty for an enrolled cluster.
    pub(super) fn changes(&self, plan: &EnrollPlan) -> Vec<String> {
        let mut changes = muster_changes(plan);
        changes.extend(self.pachd_changes(plan).iter().map(|change| format!("pachd:  {change}")));
        let starts_management = !plan.facts.is_robot_token_valid || plan.login.is_some();
        let uses_muster = plan
            .login
            .as_ref()
            .or(plan.facts.login.as_ref())
            .is_some_and(|login| login.issuer == plan.preview.issuer);
        if plan.preview.signs_out_users && starts_management && uses_muster {
            let text = "sign out users who have never signed in through Muster, once, so that the directory covers them";
            changes.push(format!("agent:  {text}"));
        }
        if let Some(old) = self.replaced_address() {
            let server = self.server_address();
            changes.push(format!("agent:  reach Muster at {server}, instead of at {old}"));
        }
        changes
    }

    fn pachd_changes(&self, plan: &EnrollPlan) -> Vec<String> {
        let facts = &plan.facts;
        let mut changes = Vec::new();
        if !plan.progress.cluster_secret.is_empty() {
            let replaced = match facts.license {
                Some(State::Active | State::Expired) => ", instead of its current source",
                Some(State::None | State::HeartbeatFailed) | None => "",
            };
            changes.push(format!("get the license from {}{replaced}", self.server_address()));
        }

        if plan.root_token.is_some() {
            let text = "activate auth, after which users and programs need a token and roles";
            changes.push(text.to_owned());
        } else if plan.progress.is_activating {
            changes.push("finish the activation of auth".to_owned());
        }
        if plan.progress.is_activating {
            changes.push(
                "close the cluster: users have only the roles that somebody grants".to_owned(),
            );
        }
        if let Some(login) = &plan.login {
            changes.push(login_change(facts.login.as_ref(), login));
        }

        if !facts.is_robot_admin {
            changes.push(format!("give {ROBOT} the role clusterAdmin"));
        }
        if !facts.is_robot_token_valid {
            changes.push(format!("create a token for {ROBOT}"));
        }
        changes
    }

    pub(super) fn plan_text(&self, plan: &EnrollPlan, changes: &[String]) -> String {
        let preview = &plan.preview;
        let head = properties(&[
            ("cluster", format!("{} at {}", self.args.id, self.pachd.0.address)),
            ("deployment", or_dash(&plan.progress.deployment_id)),
            (
                "attributes",
                or_dash(&attributes_text(&preview.region, &preview.tier, &preview.labels)),
            ),
            ("policies", or_dash(&preview.policies.join(", "))),
        ]);
        if changes.is_empty() {
            return format!("{head}plan: nothing to change\n");
        }
        let changes = output::lines(changes.iter().map(|it| format!("  {it}")));
        let effects = preview.effects.as_ref().map_or_default(effects::text);
        let mut text = format!("{head}plan:\n{changes}{effects}");
        if plan.progress.is_activating {
            text.push_str(
                "To let everybody who can sign in work there, as Pachyderm does, run afterwards:\n",
            );
            let commands =
                DEFAULT_ROLES.map(|it| format!("  {}", it.opening_command(&self.args.id)));
            text.push_str(&output::lines(commands));
        }
        text
    }

    pub(super) fn result_text(&self, plan: &EnrollPlan) -> String {
        let mut lines = vec![format!("\ncluster {} is enrolled", self.args.id)];
        if let Some(path) = self.root_token_file() {
            lines.push(format!("The cluster's root token is in {path}: store it safely."));
        }
        if plan.console_secret.is_some() {
            let path = self.folder.path(CONSOLE_SECRET);
            lines.push(format!("The secret of Console's OIDC client is in {path}."));
        }
        if plan.preview.policies.is_empty() {
            lines.push(
                "No policy selects the cluster: grant roles with muster policy create.".to_owned(),
            );
        }
        if plan.keeps_agent {
            return output::lines(lines);
        }

        let image = "adding --set image.repository=… for your image of Muster";
        lines.push(format!("\nInstall its agent in the namespace of pachd, {image}:"));
        lines.extend(self.kubernetes_commands().map(|it| format!("  {it}")));
        lines.push(format!("Or run it without Kubernetes:\n  {}", self.agent_command()));
        output::lines(lines)
    }

    pub(super) fn json<'a>(
        &'a self,
        plan: &'a EnrollPlan,
        changes: &'a [String],
        options: &ConfirmOptions,
    ) -> EnrollmentJson<'a> {
        EnrollmentJson {
            id: &self.args.id,
            dry_run: options.dry_run,
            changes,
            region: &plan.preview.region,
            tier: &plan.preview.tier,
            labels: &plan.preview.labels,
            policies: &plan.preview.policies,
            effects: plan.preview.effects.as_ref().map(effects::json),
            clients: plan.request.clients.iter().map(|it| &it.id).collect(),
            credentials_file: self.folder.path(CREDENTIALS),
            root_token_file: self.root_token_file(),
            kubernetes_commands: self.kubernetes_commands(),
            agent_command: self.agent_command(),
        }
    }

    fn root_token_file(&self) -> Option<String> {
        self.folder.0.join(ROOT_TOKEN).exists().then(|| self.folder.path(ROOT_TOKEN))
    }

    fn kubernetes_commands(&self) -> [String; 2] {
        let files = [CREDENTIALS].into_iter().chain(self.certificates().map(|(name, ..)| name));
        let files = files.map(|name| format!("--from-file={}", quote(&self.folder.path(name))));
        let files = files.collect::<Vec<_>>().join(" ");

        let mut helm = "helm upgrade --install muster-agent deploy/helm/muster-agent".to_owned();
        if self.pachd.0.address.is_secured() {
            helm.extend([" --set pachd.address=", &quote(&self.pachd.0.address.to_string())]);
        }
        for (name, ..) in self.certificates() {
            let side = if name == CA { "server" } else { "pachd" };
            helm.extend([" --set ", side, ".caCertKey=", name]);
        }
        [format!("kubectl create secret generic muster-agent {files}"), helm]
    }

    fn agent_command(&self) -> String {
        let path = |name| quote(&self.folder.path(name));
        let mut words = vec![
            format!("muster agent --credentials {}", path(CREDENTIALS)),
            format!("--cluster {}", quote(&self.pachd.0.address.to_string())),
            format!("--record {} --listen 127.0.0.1:0", path("record.json")),
        ];
        words.extend(self.certificates().map(|(name, flag, _)| format!("{flag} {}", path(name))));
        words.join(" ")
    }
}

fn muster_changes(plan: &EnrollPlan) -> Vec<String> {
    let mut changes = Vec::new();
    match plan.preview.cluster() {
        EnrollAction::Create => changes.push("Muster: register the cluster".to_owned()),
        EnrollAction::Update => changes.push("Muster: update the registration".to_owned()),
        EnrollAction::Unchanged | EnrollAction::Unspecified => (),
    }

    for (client, action) in plan.request.clients.iter().zip(plan.preview.clients()) {
        let verb = match action {
            EnrollAction::Create => "create",
            EnrollAction::Update => "link and update",
            EnrollAction::Unchanged | EnrollAction::Unspecified => continue,
        };
        let id = &client.id;
        let uris = client.redirect_uris.join(", ");
        changes.push(format!("Muster: {verb} the OIDC client {id}, redirecting to {uris}"));
    }
    changes
}

fn login_change(old: Option<&OidcConfig>, new: &OidcConfig) -> String {
    let difference = match old {
        None => String::new(),
        Some(old) if old.issuer == new.issuer && old.client_id == new.client_id => {
            format!(", redirecting to {} instead of {}", new.redirect_uri, old.redirect_uri)
        }
        Some(old) => format!(", instead of at {} as client {}", old.issuer, old.client_id),
    };
    format!("log users in at {} as client {}{difference}", new.issuer, new.client_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_one_word() {
        assert_eq!(quote("muster-a/ca.crt"), "muster-a/ca.crt");
        assert_eq!(quote("Ann's $files"), r"'Ann'\''s $files'");
    }
}
