use muster_log::command::Kind;
use muster_log::{
    Connector, CreateClient, CreateConnector, DeleteClient, DeleteConnector, DeleteIdentity,
    OidcClient, UpdateConnector,
};

use crate::random::SeededRng;

/// A random command. There are few ids, so that commands conflict.
pub(crate) fn random_identity_command(rng: &mut SeededRng) -> Kind {
    let id = format!("i{}", rng.below(3));
    match rng.below(100) {
        0..20 => Kind::CreateConnector(CreateConnector { connector: Some(connector(id, 0)) }),
        20..65 => {
            let version = rng.between(1, 4).cast_signed();
            Kind::UpdateConnector(UpdateConnector { connector: Some(connector(id, version)) })
        }
        65..72 => Kind::DeleteConnector(DeleteConnector { id }),
        72..88 => {
            let name = "n".to_owned();
            let secret_sealed = "s".into();
            let client = OidcClient { id, name, secret_sealed, ..OidcClient::default() };
            Kind::CreateClient(CreateClient { client: Some(client), secret_generated: false })
        }
        88..98 => Kind::DeleteClient(DeleteClient { id }),
        _ => Kind::DeleteIdentity(DeleteIdentity {}),
    }
}

fn connector(id: String, version: i64) -> Connector {
    let name = "n".to_owned();
    let kind = "oidc".to_owned();
    Connector { id, name, r#type: kind, version, config_sealed: "c".into() }
}
