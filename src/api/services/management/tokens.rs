//! Lists Muster's own tokens, and revokes one by its ID, which is the start of its digest.

use std::collections::BTreeMap;

use muster_log::RevokeToken;
use muster_proto::v1::{
    ListTokensRequest, ListTokensResponse, RevokeTokenByIdRequest, RevokeTokenByIdResponse,
    TokenSummary,
};
use muster_replica::Call;
use muster_state::auth::principal::ROBOT_PREFIX;
use muster_state::auth::principal::ROOT;
use muster_state::auth::tokens::{self, AuthToken, ID_BYTES};
use muster_state::auth::user_name::UserName;
use muster_state::secret::Digest;
use muster_state::{LogTime, State};
use tonic::Status;

use super::locks::with_prefix;
use super::{ManagementService, View};
use crate::repetition;

const PAGE_MAX: usize = 5000;

/// A person may have chosen the root token, so a part of its digest would help to guess it.
pub(super) fn id_of(digest: &Digest, token: &AuthToken) -> String {
    if *token.subject == *ROOT {
        return String::new();
    }
    tokens::id_of(digest)
}

/// Finds the creator also of the tokens from before feature level 12, as long as the audit log has them.
pub(super) struct Creators {
    by_log_index: BTreeMap<u64, String>,
}

impl Creators {
    pub(super) fn new(view: &View<'_>) -> Creators {
        let robots = view.search.scan(view.state.auth().tokens().by_subject_prefix(ROBOT_PREFIX));
        let without_creator = robots.filter(|(_, token)| token.created_by.is_none());
        let last_index = without_creator.map(|(_, token)| token.issued_index).max().unwrap_or(0);

        let records =
            view.search.scan(view.state.audit().iter()).take_while(|it| it.index <= last_index);
        let issues = records.filter(|it| it.rpc.ends_with("RobotToken") && it.refusal.is_empty());
        Creators { by_log_index: issues.map(|it| (it.index, it.principal.clone())).collect() }
    }

    /// Empty if the creator is not known.
    pub(super) fn of<'t>(&'t self, token: &'t AuthToken) -> &'t str {
        match token.created_by.as_deref() {
            Some(creator) => creator,
            None if UserName::is_user(&token.subject) => &token.subject,
            None => self.by_log_index.get(&token.issued_index).map_or("", String::as_str),
        }
    }
}

/// A robot's token from before feature level 13 has its time only in the audit log.
fn issued(view: &View<'_>, token: &AuthToken) -> LogTime {
    if token.issued != LogTime::NEVER || !token.subject.starts_with(ROBOT_PREFIX) {
        return token.issued;
    }
    view.state.audit().of_entry(token.issued_index).map_or(LogTime::NEVER, |record| record.time())
}

/// An empty list for a name that no token can have would look like good news.
fn filter(name: &str) -> Result<Option<String>, Status> {
    if !name.is_empty() && !name.contains([':', '@']) {
        return Err(Status::invalid_argument(format!(
            "no token can have the principal {name:?}: give an e-mail address or robot:NAME"
        )));
    }
    Ok((!name.is_empty()).then(|| with_prefix(name)))
}

pub(super) fn list(
    view: &View<'_>,
    request: &ListTokensRequest,
) -> Result<ListTokensResponse, Status> {
    let start = hex::decode(&request.page_token)
        .map_err(|_| Status::invalid_argument("the page token is invalid"))?;
    let owner = filter(&request.owner)?;
    let creator = filter(&request.created_by)?;
    let admits =
        |wanted: Option<&str>, name: &str| wanted.is_none_or(|it| UserName::are_same(it, name));
    let creators = Creators::new(view);

    let mut page =
        ListTokensResponse { time: view.now.to_proto(), ..ListTokensResponse::default() };
    for (digest, token) in view.search.scan(view.state.auth().tokens().iter_unrevoked()) {
        let is_wanted = digest.as_slice() >= start.as_slice()
            && !token.is_expired(view.now)
            && admits(owner.as_deref(), &token.subject)
            && admits(creator.as_deref(), creators.of(token));
        if !is_wanted {
            continue;
        }
        // A root token has no ID with which the next page could start.
        let id = id_of(digest, token);
        if page.tokens.len() >= PAGE_MAX && !id.is_empty() {
            page.next_page_token = id;
            break;
        }
        page.tokens.push(TokenSummary {
            id,
            owner: token.subject.to_string(),
            created_by: creators.of(token).to_owned(),
            expires_at: token.expires.to_proto(),
            issued_at: issued(view, token).to_proto(),
            issue_number: token.issued_index,
        });
    }
    Ok(page)
}

pub(super) async fn revoke(
    service: &ManagementService,
    mut call: Call,
    state: State,
    request: RevokeTokenByIdRequest,
) -> Result<RevokeTokenByIdResponse, Status> {
    if let Some(response) = repetition::first_response(&mut call, &state, &request) {
        return Ok(response);
    }
    let Some(id) = hex::decode(request.id.trim()).ok().filter(|id| id.len() == ID_BYTES) else {
        return Err(Status::invalid_argument("the ID of a token has 16 hexadecimal digits"));
    };

    let find = move |view: &View<'_>| {
        let mut tokens = view.search.scan(view.state.auth().tokens().iter_unrevoked());
        let found = tokens.find(|(digest, token)| {
            digest.starts_with(&id) && *token.subject != *ROOT && !token.is_expired(view.now)
        });
        let (digest, token) =
            found.ok_or_else(|| Status::not_found("no valid token has this ID"))?;
        Ok((digest.to_vec(), token.subject.to_string()))
    };
    let (digest, owner) = service.search(&call, state, find).await?;

    let response = RevokeTokenByIdResponse { owner };
    let call = repetition::with_response(call, &response);
    service.server.session.send(call, RevokeToken { token_digest: digest.into() }).await?;
    Ok(response)
}
