//! Compares the client secret that a pachd has with the stored ones.

use muster_actors::context::ServerContext;
use muster_identity::secrets::{decrypt_client_secret, decrypt_previous_client_secret};
use muster_proto::v1::SyncRequest;
use muster_state::State;
use muster_state::management::reports::ClientSecret;
use muster_state::secret::{Digest, is_same, token_digest, without_line_break};

pub(super) fn check_reported(
    server: &ServerContext,
    state: &State,
    request: &SyncRequest,
) -> ClientSecret {
    let observation = request.report.as_ref().and_then(|report| report.observation.as_ref());
    let Some(seen) = observation else { return ClientSecret::Unknown };
    let Ok(digest) = Digest::try_from(&*seen.client_secret_digest) else {
        return ClientSecret::Unknown;
    };

    // An agent must not be able to test guesses for the clients of others.
    if state.management().clusters().of_client(&seen.client_id) != Some(&request.id) {
        return ClientSecret::Unknown;
    }
    compare(server, state, &seen.client_id, &digest)
}

/// Whether `secret` is valid for one of the clients that are linked to a cluster.
pub(super) fn is_of_cluster(server: &ServerContext, state: &State, id: &str, secret: &str) -> bool {
    let Some(row) = state.management().clusters().get(id) else { return false };
    let digest = digest_of(secret);
    row.clients.iter().any(|client| compare(server, state, client, &digest) == ClientSecret::Valid)
}

fn compare(server: &ServerContext, state: &State, client_id: &str, shown: &Digest) -> ClientSecret {
    let Some(key) = server.data_key() else { return ClientSecret::Unknown };
    let Some(client) = state.identity().clients().get(client_id) else {
        return ClientSecret::Unknown;
    };
    let Ok(current) = decrypt_client_secret(client, key) else { return ClientSecret::Unknown };

    let mut valid = vec![current];
    if server.now() <= client.previous_secret_until() {
        valid.extend(decrypt_previous_client_secret(client, key));
    }
    if valid.iter().any(|secret| is_same(&digest_of(secret), shown)) {
        return ClientSecret::Valid;
    }
    ClientSecret::Wrong
}

fn digest_of(secret: &str) -> Digest {
    token_digest(without_line_break(secret))
}
