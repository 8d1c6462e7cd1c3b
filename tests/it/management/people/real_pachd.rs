//! Compares the model of pachd with a real one, on one history that has each kind of event that reaches a pachd.
//!
//! It needs a pachd on this machine, which it changes. That must have active auth, no users, and the projects `p0`
//! and `p1`. `PACHD_ADDRESS` is like `http://127.0.0.1:1650`, `PACHD_TOKEN` is its root token, and
//! `PACHD_DATABASE` is the URL of its database for `pg_dump` and `psql`.

use std::collections::BTreeSet;
use std::process::Command;

use muster_pachyderm::auth_v2::api_client::ApiClient;
use muster_pachyderm::auth_v2::{self as auth, OidcConfig, Resource, ResourceType};
use prost::Message;
use serde_json::json;
use tonic::transport::Channel;

use crate::support::auth::with_token;
use crate::support::mock_oidc_provider::MockOidcProvider;
use crate::support::pachd_state::PachdState;

const PROJECTS: [&str; 2] = ["p0", "p1"];
const GROUPS: [&str; 3] = ["", "group:data", "group:hr"];
const TABLES: &str =
    "auth.auth_tokens collections.role_bindings collections.members collections.groups";

#[derive(Clone, Copy, Debug)]
enum Event {
    SignIn(&'static str, &'static [&'static str]),
    SetRoles(&'static str, &'static str, &'static [&'static str]),
    SetGroups(&'static str, &'static [&'static str]),
    Revoke(&'static str),
    BackUp,
    Restore,
}

const HISTORY: [Event; 18] = [
    // Two people join, and get a role through a policy, and a direct one.
    Event::SignIn("ann@x.example", &["data"]),
    Event::SignIn("bob@x.example", &[]),
    Event::SetRoles("p0", "group:data", &["projectWriter"]),
    Event::SetRoles("p1", "user:ann@x.example", &["projectWriter"]),
    // One changes his group, and then his address.
    Event::SignIn("bob@x.example", &["data", "hr"]),
    Event::SignIn("Bob@y.example", &["hr"]),
    Event::Revoke("user:bob@y.example"),
    Event::Revoke("user:bob@x.example"),
    Event::BackUp,
    // The other leaves, and is released with a successor.
    Event::Revoke("user:ann@x.example"),
    Event::SetGroups("user:ann@x.example", &[]),
    Event::SetRoles("p1", "user:Bob@y.example", &["projectWriter"]),
    Event::SetRoles("p1", "user:ann@x.example", &[]),
    // An heir signs in, and a restore brings the leaver back.
    Event::SignIn("ann@x.example", &["hr"]),
    Event::Restore,
    Event::SignIn("ann@x.example", &[]),
    Event::SetRoles("p0", "group:data", &[]),
    Event::Revoke("user:ann@x.example"),
];

#[expect(clippy::disallowed_methods, reason = "a setting of the test")]
fn setting(name: &str) -> String {
    std::env::var(name).unwrap()
}

fn project(name: &str) -> Resource {
    Resource { r#type: ResourceType::Project.into(), name: name.to_owned() }
}

fn owned(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|&text| text.to_owned()).collect()
}

struct Pair {
    real: ApiClient<Channel>,
    root: String,
    provider: MockOidcProvider,
    model: PachdState,
    model_root: String,
    model_backup: PachdState,
    dump: tempfile::NamedTempFile,
    /// Of the real pachd, and of the model.
    tokens: Vec<(String, String)>,
}

impl Pair {
    async fn connect() -> Pair {
        let channel = Channel::from_shared(setting("PACHD_ADDRESS")).unwrap().connect_lazy();
        let (mut real, root) = (ApiClient::new(channel), setting("PACHD_TOKEN"));
        let provider = MockOidcProvider::start();
        let configuration = Some(OidcConfig {
            issuer: provider.issuer.clone(),
            client_id: "pachd".into(),
            redirect_uri: "http://127.0.0.1:1/callback".into(),
            ..OidcConfig::default()
        });
        let request = auth::SetConfigurationRequest { configuration };
        real.set_configuration(with_token(request, &root)).await.unwrap();

        let mut model = PachdState::new(12, "model");
        let activated = model.call("auth_v2.API/Activate", "", &[]).unwrap();
        let model_root = auth::ActivateResponse::decode(activated).unwrap().pach_token;
        for name in PROJECTS {
            model.create_project(name);
        }
        let (model_backup, dump) = (model.clone(), tempfile::NamedTempFile::new().unwrap());
        Pair { real, root, provider, model, model_root, model_backup, dump, tokens: Vec::new() }
    }

    fn ask_model<R: Message + Default>(
        &mut self,
        method: &str,
        request: &impl Message,
    ) -> Option<R> {
        let path = format!("auth_v2.API/{method}");
        let response = self.model.call(&path, &self.model_root, &request.encode_to_vec());
        Some(R::decode(response.ok()?).unwrap())
    }

    async fn play(&mut self, event: Event) {
        match event {
            Event::SignIn(email, groups) => {
                let claims = json!({
                    "iss": self.provider.issuer, "aud": "pachd", "sub": email, "exp": 4_000_000_000_u64,
                    "email": email, "email_verified": true, "groups": groups,
                });
                let id_token = self.provider.sign(&claims);
                let request = auth::AuthenticateRequest { id_token, ..Default::default() };
                let real = self.real.authenticate(request).await.unwrap().into_inner().pach_token;
                self.tokens.push((real, self.model.sign_in(email, groups)));
            }
            Event::SetRoles(name, principal, roles) => {
                let (resource, principal) = (Some(project(name)), principal.to_owned());
                let request =
                    auth::ModifyRoleBindingRequest { resource, principal, roles: owned(roles) };
                self.ask_model::<()>("ModifyRoleBinding", &request).unwrap();
                self.real.modify_role_binding(with_token(request, &self.root)).await.unwrap();
            }
            Event::SetGroups(user, groups) => {
                let request =
                    auth::SetGroupsForUserRequest { username: user.into(), groups: owned(groups) };
                self.ask_model::<()>("SetGroupsForUser", &request).unwrap();
                self.real.set_groups_for_user(with_token(request, &self.root)).await.unwrap();
            }
            Event::Revoke(user) => {
                let request = auth::RevokeAuthTokensForUserRequest { username: user.into() };
                let model = self.ask_model("RevokeAuthTokensForUser", &request);
                let real = self.real.revoke_auth_tokens_for_user(with_token(request, &self.root));
                assert_eq!(Some(real.await.unwrap().into_inner()), model);
            }
            Event::BackUp => {
                self.model_backup = self.model.clone();
                let tables = TABLES.split(' ').map(|table| format!("--table={table}"));
                self.run(Command::new("pg_dump").arg("--data-only").args(tables));
            }
            Event::Restore => {
                self.model.restore(self.model_backup.clone());
                let empty = format!("--command=TRUNCATE {}", TABLES.replace(' ', ", "));
                self.run(Command::new("psql").args(["--quiet", "--set=ON_ERROR_STOP=1", &empty]));
            }
        }
    }

    fn run(&self, command: &mut Command) {
        command.arg("--file").arg(self.dump.path()).arg(setting("PACHD_DATABASE"));
        assert!(command.status().unwrap().success());
    }

    /// None if the real pachd refuses the token.
    async fn real_projects(&mut self, token: &str) -> Option<BTreeSet<String>> {
        let mut projects = BTreeSet::new();
        for name in PROJECTS {
            let request = auth::GetPermissionsRequest { resource: Some(project(name)) };
            let found = self.real.get_permissions(with_token(request, token)).await.ok()?;
            if found.get_ref().roles.iter().any(|role| role == "projectWriter") {
                projects.insert(name.to_owned());
            }
        }
        Some(projects)
    }

    async fn compare(&mut self, event: Event) {
        for (real, model) in self.tokens.clone() {
            let expected = self.model.tokens.get(&model).map(|it| self.model.projects_of(it));
            assert_eq!(self.real_projects(&real).await, expected, "{model} after {event:?}");
        }
        let sorted = |response: auth::GetUsersResponse| BTreeSet::from_iter(response.usernames);
        for group in GROUPS {
            let request = auth::GetUsersRequest { group: group.into() };
            let model = self.ask_model("GetUsers", &request).map(sorted);
            let real = self.real.get_users(with_token(request, &self.root)).await.ok();
            assert_eq!(real.map(|it| sorted(it.into_inner())), model, "{group} after {event:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a real pachd"]
async fn the_model_agrees_with_a_real_pachd() {
    let mut pair = Pair::connect().await;
    for event in HISTORY {
        pair.play(event).await;
        pair.compare(event).await;
    }
}
