//! Auth tokens: expiry, revocation, extract and restore.

use futures::StreamExt as _;
use muster_base::runtime::clock::{Clock as _, SystemClock};
use muster_pachyderm::auth_v2::{
    DeleteExpiredAuthTokensRequest, ExtractAuthTokensRequest, GetRobotTokenRequest,
    RevokeAuthTokenRequest, RevokeAuthTokensForUserRequest, TokenInfo,
};
use muster_pachyderm::license_v2;
use prost_types::Timestamp;
use tonic::{Code, Status};

use crate::support::auth::{
    ROOT_TOKEN, TOKEN_EXPIRED, TOKEN_UNKNOWN, create_robot_token, restore, root_cli,
    start_with_auth, token_info, use_token, wait_expired, who_am_i, with_token,
};
use crate::support::authority::code;
use crate::support::client::{Client, timestamp};
use crate::support::wait;

fn now() -> i64 {
    i64::try_from(SystemClock.now().0 / 1_000_000).unwrap()
}

/// Revokes all tokens of a principal and returns their number.
async fn revoke_all(client: &Client, username: &str) -> Result<i64, Status> {
    let request = RevokeAuthTokensForUserRequest { username: username.to_owned() };
    let response =
        client.auth.clone().revoke_auth_tokens_for_user(with_token(request, ROOT_TOKEN)).await?;
    Ok(response.into_inner().number)
}

#[tokio::test]
async fn tokens_are_valid_until_they_expire_or_are_revoked() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let before = now();
    let expired = create_robot_token(&client, "r", 1).await;
    let hour = create_robot_token(&client, "robot:r", 3600).await;
    let forever = create_robot_token(&client, "r", 0).await;
    let other = create_robot_token(&client, "other", 0).await;
    let expires = who_am_i(&client, &hour).await.unwrap().expiration.unwrap().seconds;
    assert!((before + 3599..=now() + 3600).contains(&expires), "{before} {expires}");
    assert_eq!(who_am_i(&client, &forever).await.unwrap().expiration, None);
    wait_expired(&client, &expired).await;
    let request = with_token(DeleteExpiredAuthTokensRequest {}, ROOT_TOKEN);
    client.auth.clone().delete_expired_auth_tokens(request).await.unwrap();
    assert_eq!(who_am_i(&client, &expired).await.unwrap_err().message(), TOKEN_UNKNOWN, "deleted");

    assert_eq!(revoke_all(&client, "robot:r").await.unwrap(), 2);
    assert_eq!(revoke_all(&client, "robot:r").await.unwrap(), 0);
    for revoked in [&hour, &forever] {
        assert_eq!(who_am_i(&client, revoked).await.unwrap_err().message(), TOKEN_UNKNOWN);
    }
    let rejected = revoke_all(&client, "pach:root").await.unwrap_err();
    assert_eq!(rejected.message(), "cannot revoke tokens for pach: users");
    assert_eq!(who_am_i(&client, &other).await.unwrap().username, "robot:other");

    let cli = root_cli(&replicas, 0);
    let token = cli.ok(&["auth", "get-robot-token", "-q", "--ttl", "1h", "r", "--enterprise"]);
    use_token(&cli, token.trim());
    let shown = cli.ok(&["auth", "whoami"]);
    assert!(shown.starts_with("You are \"robot:r\"\nsession expires: "), "{shown}");
    assert_eq!(cli.ok(&["auth", "revoke", "--token", token.trim()]), "1 auth token revoked\n");
    assert!(cli.fails(&["auth", "whoami"]).contains(TOKEN_UNKNOWN));
}

#[tokio::test]
async fn rotating_the_root_token_revokes_the_previous_one() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let cli = root_cli(&replicas, 0);
    let shown = cli.ok(&["auth", "rotate-root-token"]);
    let generated = shown.split_whitespace().last().unwrap();
    assert_eq!(who_am_i(&client, ROOT_TOKEN).await.unwrap_err().message(), TOKEN_UNKNOWN);
    assert_eq!(who_am_i(&client, generated).await.unwrap().username, "pach:root");
    use_token(&cli, generated);
    let rotate = ["auth", "rotate-root-token", "--supply-token", "-"];
    assert!(cli.ok_with(&rotate, "iamroot\n").ends_with("iamroot\n"));
    replicas.wait_log_line(0, &["may be guessed"]);
    assert_eq!(who_am_i(&client, "iamroot").await.unwrap().username, "pach:root");
    assert_eq!(who_am_i(&client, generated).await.unwrap_err().message(), TOKEN_UNKNOWN);
}

/// One page of the extract and the token of the next page; everything if `size` is empty.
async fn extract(
    client: &Client,
    size: &str,
    page: &str,
) -> Result<(Vec<TokenInfo>, Option<String>), Status> {
    let mut request = with_token(ExtractAuthTokensRequest {}, ROOT_TOKEN);
    if !size.is_empty() {
        request.metadata_mut().insert("muster-page-size", size.parse().unwrap());
        request.metadata_mut().insert("muster-page-token", page.parse().unwrap());
    }
    let response = client.auth.clone().extract_auth_tokens(request).await?;
    let next = response.metadata().get("muster-next-page-token");
    let next = next.map(|next| next.to_str().unwrap().to_owned());
    Ok((response.into_inner().tokens, next))
}

#[tokio::test]
async fn tokens_are_extracted_and_restored_by_their_hash() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let token = create_robot_token(&client, "r", 3600).await;
    let expiration = who_am_i(&client, &token).await.unwrap().expiration;
    let restored = [
        token_info("robot:a", "expires", Some(timestamp(4_000_000_000))),
        token_info("robot:b", "does-not-expire", None),
    ];
    for (info, token) in restored.iter().zip(["expires", "does-not-expire"]) {
        restore(&client, info.clone()).await.unwrap();
        let found = who_am_i(&client, token).await.unwrap();
        assert_eq!((&found.username, found.expiration), (&info.subject, info.expiration));
    }
    let mut extracted = extract(&client, "", "").await.unwrap().0;
    extracted.sort_by(|one, other| one.subject.cmp(&other.subject));
    let [one, other] = restored;
    assert_eq!(extracted, [one.clone(), other, token_info("robot:r", &token, expiration)]);
    let rejected = restore(&client, one).await.unwrap_err();
    let text = "error restoring auth token: cannot overwrite existing token with same hash";
    assert_eq!((rejected.code(), rejected.message()), (Code::Unknown, text));
    let past = token_info("robot:a", "past", Some(timestamp(0)));
    assert_eq!(restore(&client, past).await.unwrap_err().message(), TOKEN_EXPIRED);
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_and_revoked_tokens_are_deleted_in_batches() {
    const TOKENS: usize = 700;
    let mut replicas = start_with_auth(3).await;
    let client = replicas.client(0);
    let valid = create_robot_token(&client, "valid", 3600).await;
    let creating = futures::stream::iter(1..TOKENS).map(|_| create_robot_token(&client, "e", 1));
    let expiring: Vec<String> = creating.buffered(32).collect().await;
    let last = create_robot_token(&client, "e", 1).await;
    wait_expired(&client, &last).await;
    // The sweeps begin only now, so that the first one finds more tokens than fit into a batch.
    (0..3).for_each(|at| replicas.kill(at));
    for at in 0..3 {
        let mut command = replicas.command(at);
        replicas.launch_command(at, command.arg("--token-sweep=300ms"));
    }
    replicas.wait_ready();
    let client = replicas.client(0);
    let clients = [0, 1, 2].map(|at| replicas.client(at));
    let restoring = futures::stream::iter(0..TOKENS).map(|number| {
        restore(&clients[number % 3], token_info("robot:r", &format!("revoked-{number}"), None))
    });
    for restored in restoring.buffered(32).collect::<Vec<_>>().await {
        restored.unwrap();
    }
    assert_eq!(revoke_all(&replicas.client(1), "robot:r").await.unwrap(), 700);
    let later = create_robot_token(&client, "r", 0).await;
    for number in 0..TOKENS {
        let token = format!("revoked-{number}");
        let rejected = who_am_i(&clients[number % 3], &token).await.unwrap_err();
        assert_eq!(rejected.message(), TOKEN_UNKNOWN, "{number}");
    }
    // The revocation itself deletes the first 128 tokens.
    for (counter, expected) in [
        ("muster_revoked_tokens_forgotten_total", 572),
        ("muster_expired_tokens_forgotten_total", 700),
    ] {
        wait::until(counter, || {
            let deleted: u64 = (0..3).filter_map(|at| replicas.metric(at, counter)).sum();
            (deleted == expected).then_some(())
        });
    }
    for at in 0..3 {
        let client = replicas.client(at);
        for token in [valid.as_str(), &later, ROOT_TOKEN] {
            who_am_i(&client, token).await.unwrap();
        }
        for token in [expiring[0].as_str(), &last, "revoked-699"] {
            assert_eq!(who_am_i(&client, token).await.unwrap_err().message(), TOKEN_UNKNOWN);
        }
    }
    assert_eq!(revoke_all(&replicas.client(2), "robot:r").await.unwrap(), 1);
}

#[tokio::test]
async fn extract_is_complete_when_tokens_are_revoked_between_pages() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let mut tokens = Vec::new();
    for number in 0..25 {
        tokens.push(create_robot_token(&client, &format!("r{:02}", number / 2), 0).await);
    }
    let (all, next) = extract(&client, "", "").await.unwrap();
    assert_eq!((all.len(), next), (25, None));
    let (mut found, mut next) = extract(&client, "10", "").await.unwrap();
    // The page token refers to the last token of the page, which is revoked.
    let last = found.last().unwrap().hashed_token.clone();
    let token = tokens.into_iter().find(|it| token_info("", it, None).hashed_token == last);
    let request = RevokeAuthTokenRequest { token: token.unwrap() };
    client.auth.clone().revoke_auth_token(with_token(request, ROOT_TOKEN)).await.unwrap();
    let mut sizes = vec![found.len()];
    while let Some(page) = next {
        let (more, following) = extract(&client, "10", &page).await.unwrap();
        sizes.push(more.len());
        found.extend(more);
        next = following;
    }
    assert_eq!(sizes, [10, 10, 5]);
    assert_eq!(found, all);
    for (size, page) in [("0", ""), ("x", ""), ("10", "nonsense")] {
        let rejected = extract(&client, size, page).await.unwrap_err();
        assert_eq!(rejected.code(), Code::InvalidArgument, "{size} {page}");
    }
}

#[tokio::test]
async fn invalid_times_are_rejected() {
    let replicas = start_with_auth(1).await;
    let client = replicas.client(0);
    let time = Some(Timestamp { seconds: 4_000_000_000, nanos: -1 });
    let request = license_v2::ActivateRequest { activation_code: code(), expires: time };
    let license =
        client.license.clone().activate(with_token(request, ROOT_TOKEN)).await.unwrap_err();
    let token = restore(&client, token_info("robot:r", "t", time)).await.unwrap_err();
    for (rejected, field) in [(license, "expires"), (token, "expiration")] {
        assert_eq!(rejected.code(), Code::InvalidArgument, "{rejected:?}");
        assert!(rejected.message().starts_with(&format!("{field} is not a valid time")));
    }
    let last = Some(timestamp(253_402_300_799));
    restore(&client, token_info("robot:r", "t", last)).await.unwrap();
    assert_eq!(who_am_i(&client, "t").await.unwrap().expiration, last);
    for ttl in [i64::MAX, -1] {
        let request = with_token(GetRobotTokenRequest { robot: "r".to_owned(), ttl }, ROOT_TOKEN);
        let rejected = client.auth.clone().get_robot_token(request).await.unwrap_err();
        assert_eq!(rejected.code(), Code::InvalidArgument, "{ttl}");
    }
}
