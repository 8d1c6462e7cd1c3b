//! Pagination of `ExtractAuthTokens`. Pachyderm's request has no fields for pages, so clients
//! request them in the metadata. Without that, the response has all tokens, or an error if they are
//! too many.

use muster_base::net::error_reason::ErrorReason;
use muster_pachyderm::auth_v2::{ExtractAuthTokensResponse, TokenInfo};
use muster_state::auth::principal;
use muster_state::auth::tokens::{AuthToken, AuthTokens};
use muster_state::secret::Digest;
use prost::Message as _;
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use crate::search::Search;
use muster_proto_support::single_message::MESSAGE_BYTES_MAX;

/// Enables pagination: the maximum number of tokens per page.
const PAGE_SIZE: &str = "muster-page-size";
/// Where the page starts: the [`NEXT_PAGE_TOKEN`] of the previous response.
const PAGE_TOKEN: &str = "muster-page-token";
/// In the response if there are more tokens.
const NEXT_PAGE_TOKEN: &str = "muster-next-page-token";

/// The tokens of robots: all, or one page.
pub(super) fn extract(
    search: &Search,
    tokens: &AuthTokens,
    metadata: &MetadataMap,
) -> Result<Response<ExtractAuthTokensResponse>, Status> {
    let size = page_size(metadata)?;
    let after = start_position(metadata)?;
    let after =
        after.as_ref().map(|(subject, issued, digest)| (subject.as_str(), *issued, *digest));
    let robots = tokens.by_subject_prefix_after(principal::ROBOT_PREFIX, after);
    let (page, next) = page(search.scan(robots), size)?;

    let mut response = Response::new(ExtractAuthTokensResponse { tokens: page });
    if let Some(next) = next.and_then(|next| next.parse().ok()) {
        response.metadata_mut().insert(NEXT_PAGE_TOKEN, next);
    }
    Ok(response)
}

/// All tokens, or the first `size` tokens and the page token for the rest.
fn page<'a>(
    tokens: impl Iterator<Item = (&'a Digest, &'a AuthToken)>,
    size: Option<usize>,
) -> Result<(Vec<TokenInfo>, Option<String>), Status> {
    let mut all = tokens.peekable();
    let mut page = Vec::new();
    let mut bytes = 0;
    while let Some((digest, token)) = all.next() {
        let info = token_message(digest, token);
        let len = info.encoded_len();
        bytes += 1 + prost::length_delimiter_len(len) + len;
        if bytes > MESSAGE_BYTES_MAX {
            return Err(ErrorReason::ResponseTooLarge.attach_to(Status::resource_exhausted(format!(
                "too many tokens for one message: request pages with the metadata key {PAGE_SIZE}, \
                 and pass {NEXT_PAGE_TOKEN} of each response as {PAGE_TOKEN} of the next request"
            ))));
        }

        page.push(info);
        if size.is_some_and(|size| page.len() >= size) {
            let next = all.peek().map(|_| page_token(digest, token));
            return Ok((page, next));
        }
    }
    Ok((page, None))
}

fn token_message(digest: &Digest, token: &AuthToken) -> TokenInfo {
    TokenInfo {
        subject: token.subject.to_string(),
        expiration: token.expires.to_proto(),
        hashed_token: hex::encode(digest),
    }
}

fn page_size(metadata: &MetadataMap) -> Result<Option<usize>, Status> {
    let Some(value) = metadata.get(PAGE_SIZE) else { return Ok(None) };
    let size = value.to_str().ok().and_then(|text| text.parse().ok()).filter(|size| *size > 0);
    size.map(Some)
        .ok_or_else(|| Status::invalid_argument(format!("{PAGE_SIZE} must be a number above 0")))
}

/// The position after a token, which stays valid if the token is deleted: its digest, the log index
/// at which it was issued, and its subject, in hexadecimal.
fn page_token(digest: &Digest, token: &AuthToken) -> String {
    let issued = hex::encode(token.issued_index.to_be_bytes());
    format!("{}{issued}{}", hex::encode(digest), hex::encode(token.subject.as_bytes()))
}

fn start_position(metadata: &MetadataMap) -> Result<Option<(String, u64, Digest)>, Status> {
    let Some(value) = metadata.get(PAGE_TOKEN).filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    let read = || {
        let bytes = hex::decode(value.as_bytes()).ok()?;
        let (digest, rest) = bytes.split_first_chunk()?;
        let (issued, subject) = rest.split_first_chunk()?;
        let subject = String::from_utf8(subject.to_vec()).ok()?;
        Some((subject, u64::from_be_bytes(*issued), *digest))
    };
    let wrong = || {
        Status::invalid_argument(format!(
            "{PAGE_TOKEN} must be the {NEXT_PAGE_TOKEN} of a previous response"
        ))
    };
    read().map(Some).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use muster_state::LogTime;

    use super::*;

    #[test]
    fn invalid_page_tokens_are_rejected() {
        let metadata = |value: &str| {
            let mut metadata = MetadataMap::new();
            metadata.insert(PAGE_TOKEN, value.parse().unwrap());
            metadata
        };
        let token = AuthToken {
            subject: "robot:ä".into(),
            expires: LogTime::NEVER,
            issued_index: 5,
            created_by: None,
            issued: LogTime::NEVER,
            browser_session: None,
        };
        let text = page_token(&[7; 32], &token);
        assert_eq!(
            start_position(&metadata(&text)).unwrap(),
            Some(("robot:ä".to_owned(), 5, [7; 32]))
        );
        assert_eq!(start_position(&metadata("")).unwrap(), None);
        for bad in ["zz", "abcd", &"ab".repeat(39), &"ff".repeat(41)] {
            assert!(start_position(&metadata(bad)).is_err(), "{bad}");
        }
    }

    #[test]
    fn too_many_tokens_for_one_message_are_rejected() {
        let subject = format!("robot:{}", "x".repeat(1000));
        let token = AuthToken {
            subject: subject.into(),
            expires: LogTime::NEVER,
            issued_index: 5,
            created_by: None,
            issued: LogTime::NEVER,
            browser_session: None,
        };
        let many = |count: usize| std::iter::repeat_n((&[7; 32], &token), count);
        let (fitting, next) = page(many(19_000), None).unwrap();
        assert_eq!((fitting.len(), next), (19_000, None));
        let message = ExtractAuthTokensResponse { tokens: fitting };
        assert!(message.encoded_len() <= MESSAGE_BYTES_MAX);
        let refused = page(many(20_000), None).unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
        assert!(refused.message().contains(PAGE_SIZE), "{refused:?}");
        let (first, next) = page(many(20_000), Some(10_000)).unwrap();
        assert_eq!(first.len(), 10_000);
        assert!(next.is_some());
    }

    #[test]
    fn a_page_size_of_zero_is_rejected() {
        let mut metadata = MetadataMap::new();
        assert_eq!(page_size(&metadata).unwrap(), None);
        metadata.insert(PAGE_SIZE, "0".parse().unwrap());
        assert!(page_size(&metadata).is_err());
    }
}
