//! Sends one operation over gRPC and interprets the response.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_pachyderm::auth_v2::api_client::ApiClient as AuthClient;
use muster_pachyderm::auth_v2::{
    RestoreAuthTokenRequest, RevokeAuthTokenRequest, RevokeAuthTokensForUserRequest, TokenInfo,
    WhoAmIRequest,
};
use muster_pachyderm::license_v2::api_client::ApiClient;
use muster_pachyderm::license_v2::{
    ActivateRequest, AddClusterRequest, DeleteClusterRequest, GetActivationCodeRequest,
    HeartbeatRequest, ListClustersRequest, UpdateClusterRequest,
};
use sha2::{Digest as _, Sha256};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Request, Response, Status};

use super::auth::{self, RootConnection};
use super::clients::ClientOperation;
use super::recorder::AttemptResult;
use crate::history::{ClusterRow, Op, RecordValue, ResultCode};

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

type RequestResult = Result<(RecordValue, Option<u64>), Status>;

/// Sends a request. Returns the response and its log index.
pub(super) async fn send_request(
    line: RootConnection,
    operation: &ClientOperation,
    code: &str,
) -> RequestResult {
    if matches!(operation.op, Op::Grant | Op::Revoke | Op::Who) {
        return send_token_request(line, operation).await;
    }

    let mut client = ApiClient::new(line).max_decoding_message_size(20 << 20);
    let value = operation.value.clone();
    let id = operation.key.clone();
    let secret = value.secret.unwrap_or_default();
    let address = value.address.unwrap_or_default();
    let request = operation.request.as_deref();
    let done = RecordValue { result: Some(ResultCode::Done), ..RecordValue::default() };

    match operation.op {
        Op::Add => {
            let message = AddClusterRequest { id, secret, address, ..AddClusterRequest::default() };
            let response = client.add_cluster(with_request_id(message, request)).await?;
            Ok((done, log_index(response.metadata())))
        }
        Op::Update => {
            let message =
                UpdateClusterRequest { id, secret, address, ..UpdateClusterRequest::default() };
            let response = client.update_cluster(with_request_id(message, request)).await?;
            Ok((done, log_index(response.metadata())))
        }
        Op::Delete => {
            let message = DeleteClusterRequest { id };
            let response = client.delete_cluster(with_request_id(message, request)).await?;
            Ok((done, log_index(response.metadata())))
        }
        Op::Beat => {
            let version = value.version.unwrap_or_default();
            let message = HeartbeatRequest { id, secret, version, ..HeartbeatRequest::default() };
            let response = client.heartbeat(with_request_id(message, None)).await?;
            let index = log_index(response.metadata());
            let end = response.into_inner().license.and_then(|license| license.expires);
            Ok((RecordValue { code: Some(expiry_text(end)), ..done }, index))
        }
        Op::Activate => {
            let seconds = value.code.and_then(|end| end.parse().ok()).unwrap_or_default();
            let expires = Some(prost_types::Timestamp { seconds, nanos: 0 });
            let message = ActivateRequest { activation_code: code.to_owned(), expires };
            let response = client.activate(with_request_id(message, request)).await?;
            Ok((done, log_index(response.metadata())))
        }
        Op::License => {
            let response = client
                .get_activation_code(with_request_id(GetActivationCodeRequest {}, None))
                .await?;
            let index = log_index(response.metadata());
            let end = response.into_inner().info.and_then(|info| info.expires);
            Ok((RecordValue { code: Some(expiry_text(end)), ..RecordValue::default() }, index))
        }
        _ => {
            let response: Response<_> =
                client.list_clusters(with_request_id(ListClustersRequest {}, None)).await?;
            let index = log_index(response.metadata());
            let rows: BTreeMap<_, _> = response
                .into_inner()
                .clusters
                .into_iter()
                .filter(|row| row.id != auth::SERVER_ID)
                .map(|row| {
                    let address = Some(row.address);
                    let version = Some(row.version);
                    (row.id, ClusterRow { address, version, user_address: None })
                })
                .collect();
            Ok((RecordValue { rows: Some(rows), ..RecordValue::default() }, index))
        }
    }
}

async fn send_token_request(line: RootConnection, operation: &ClientOperation) -> RequestResult {
    let mut client = AuthClient::new(line);
    let request = operation.request.as_deref();
    let token = operation.key.clone();
    let owner = format!("robot:{token}");

    let (number, index) = match operation.op {
        Op::Grant => {
            let hashed_token = hex::encode(Sha256::digest(&token));
            let token = TokenInfo { subject: owner, expiration: None, hashed_token };
            let message = RestoreAuthTokenRequest { token: Some(token) };
            let response = client.restore_auth_token(with_request_id(message, request)).await?;
            (1, log_index(response.metadata()))
        }
        Op::Revoke if operation.revoke_all_of_owner => {
            let message = RevokeAuthTokensForUserRequest { username: owner };
            let answer =
                client.revoke_auth_tokens_for_user(with_request_id(message, request)).await?;
            (answer.get_ref().number, log_index(answer.metadata()))
        }
        Op::Revoke => {
            let message = RevokeAuthTokenRequest { token };
            let answer = client.revoke_auth_token(with_request_id(message, request)).await?;
            (answer.get_ref().number, log_index(answer.metadata()))
        }
        _ => {
            let mut message = with_request_id(WhoAmIRequest {}, None);
            auth::set_token(&mut message, &token);
            let answer = client.who_am_i(message).await?;
            (i64::from(answer.get_ref().username == owner), log_index(answer.metadata()))
        }
    };

    let result = Some(if number == 1 { ResultCode::Done } else { ResultCode::Unknown });
    Ok((RecordValue { result, ..RecordValue::default() }, index))
}

fn with_request_id<T>(message: T, name: Option<&str>) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(REQUEST_TIMEOUT);
    if let Some(name) = name.and_then(|name| name.parse::<MetadataValue<_>>().ok()) {
        request.metadata_mut().insert("muster-request-id", name);
    }
    request
}

fn log_index(metadata: &MetadataMap) -> Option<u64> {
    metadata.get("muster-log-index")?.to_str().ok()?.parse().ok()
}

fn expiry_text(time: Option<prost_types::Timestamp>) -> String {
    time.map_or_default(|time| time.seconds.to_string())
}

/// Whether an error is a rejection, a request that was not applied, or an unknown outcome.
pub(super) fn classify_error(operation: &ClientOperation, status: &Status) -> AttemptResult {
    let says = |words: &str| status.message().contains(words);
    let outcome = match status.code() {
        Code::Unimplemented if says("cluster ID is not unique") => Some(ResultCode::Taken),
        Code::Unimplemented if says("cluster ID or secret is not valid") => {
            Some(ResultCode::Invalid)
        }
        Code::Unavailable if says("with this secret") => Some(ResultCode::Invalid),
        Code::NotFound if says("no cluster is registered") => Some(ResultCode::Unknown),
        Code::Unauthenticated if operation.op == Op::Who => Some(ResultCode::Unknown),
        Code::Unknown if says("cannot overwrite existing token") => Some(ResultCode::Taken),
        Code::FailedPrecondition if says("this token was revoked") => Some(ResultCode::Denied),
        Code::NotFound if says("license not found") => Some(ResultCode::Unlicensed),
        Code::FailedPrecondition if says("enterprise license is not valid") => {
            Some(ResultCode::Unlicensed)
        }
        _ => None,
    };
    if let Some(outcome) = outcome {
        let value = RecordValue { result: Some(outcome), ..RecordValue::default() };
        return AttemptResult::Response(value, log_index(status.metadata()));
    }

    // Without a connection the request was not sent.
    if says("nothing was done") || says("tcp connect error") {
        return AttemptResult::NotDone(status.code());
    }
    AttemptResult::Unknown(status.code())
}
