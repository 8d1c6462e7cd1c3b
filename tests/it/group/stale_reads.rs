//! Stale reads: a replica without a quorum returns old data with its age.

use std::time::Duration;

use muster_pachyderm::license_v2::{ListClustersRequest, ListClustersResponse};
use muster_pachyderm::{enterprise_v2, license_v2};
use tonic::{Code, Request, Response, Status};

use crate::support::client::Client;
use crate::support::replicas::{Replicas, muster};
use crate::support::wait;

async fn list(client: &Client, staleness: &str) -> Result<Response<ListClustersResponse>, Status> {
    server_response(|| async {
        let request = with_staleness(ListClustersRequest {}, staleness);
        client.license.clone().list_clusters(request).await
    })
    .await
}

/// Repeats a request that the client has cancelled, because a stall has used up its timeout.
async fn server_response<T, F>(send: impl Fn() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    wait::until_ok("a response within the timeout of the request", || async {
        match send().await {
            Err(status) if status.code() == Code::Cancelled => Err(status),
            response => Ok(response),
        }
    })
    .await
}

fn with_staleness<T>(message: T, staleness: &str) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("staleness", staleness.parse().unwrap());
    request.set_timeout(Duration::from_secs(3));
    request
}

/// In milliseconds.
fn age<T>(response: &Response<T>) -> u64 {
    let age = response.metadata().get("staleness").unwrap().to_str().unwrap();
    age.strip_suffix("ms").unwrap().parse().unwrap()
}

#[tokio::test]
async fn stale_reads_need_no_quorum_and_report_their_age() {
    let (mut replicas, client) = Replicas::start_licensed(3).await;
    client.add("a", "grpc://a:1").await.unwrap();
    replicas.wait_same_index().await;

    let fresh = wait::until_ok("a fresh response", || async {
        list(&client, "3s").await.map_err(|status| status.message().to_owned())
    })
    .await;
    assert!(age(&fresh) <= 3000, "{}", age(&fresh));
    assert_eq!(fresh.get_ref().clusters.len(), 1);
    assert_eq!(list(&client, "soon").await.unwrap_err().code(), Code::InvalidArgument);

    // Like a network partition.
    replicas.process(1).signal("-STOP");
    replicas.process(2).signal("-STOP");
    let refused = wait::until_ok("a state that is older than allowed", || async {
        list(&client, "2s").await.err().ok_or("it is newer")
    })
    .await;
    assert_eq!(refused.code(), Code::Unavailable);
    assert!(refused.message().contains("older than the staleness"), "{}", refused.message());

    // Secrets are never read from an old state, in which the caller's token may not be revoked yet.
    let license = server_response(|| async {
        let request = with_staleness(license_v2::GetActivationCodeRequest {}, "1h");
        client.license.clone().get_activation_code(request).await
    });
    let enterprise = server_response(|| async {
        let request = with_staleness(enterprise_v2::GetActivationCodeRequest {}, "1h");
        client.enterprise.clone().get_activation_code(request).await
    });
    let current = server_response(|| async {
        let mut request = Request::new(ListClustersRequest {});
        request.set_timeout(Duration::from_secs(3));
        client.license.clone().list_clusters(request).await
    });
    let (license, enterprise, current) = tokio::join!(license, enterprise, current);
    assert_eq!(license.unwrap_err().code(), Code::Unavailable);
    assert_eq!(enterprise.unwrap_err().code(), Code::Unavailable);
    assert_eq!(current.unwrap_err().code(), Code::Unavailable, "stale reads are not the default");
    let old = list(&client, "1h").await.unwrap();
    assert!(age(&old) > 2000, "{}", age(&old));
    assert_eq!(old.get_ref().clusters.len(), 1);

    // The kernel still accepts connections to the stopped replicas.
    let addresses = [1, 2, 0].map(|at| replicas.pachd_address(at)).join(",");
    let listed = muster()
        .args(["cluster", "list", "-o", "wide", "--staleness", "1h", "--address", &addresses])
        .output()
        .unwrap();
    assert!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));
    assert!(String::from_utf8_lossy(&listed.stdout).contains("grpc://a:1"));
    let notes = String::from_utf8_lossy(&listed.stderr);
    assert!(
        notes.contains("this response may be") && notes.contains("last known state, of 20"),
        "{notes}"
    );

    replicas.process(1).signal("-CONT");
    replicas.process(2).signal("-CONT");
    let healed = wait::until_ok("a fresh state again", || async {
        list(&client, "2s").await.map_err(|status| status.message().to_owned())
    })
    .await;
    assert!(age(&healed) <= 2000);
}

#[tokio::test]
async fn replica_without_a_quorum_serves_stale_reads_after_a_restart() {
    let (mut replicas, client) = Replicas::start_licensed(3).await;
    client.add("a", "grpc://a:1").await.unwrap();
    replicas.wait_same_index().await;
    // Without a quorum, a starting replica applies only its snapshot.
    client.save_snapshot().await.unwrap();
    for at in 0..3 {
        replicas.kill(at);
    }
    let mut strict = replicas.command(0);
    replicas.launch_command(0, strict.arg("--max-staleness=1ms"));
    let client = replicas.client(0);
    let refused = wait::until_ok("an error that names the limit of the server", || async {
        let refused = list(&client, "1h").await.err().ok_or("it responds")?;
        if refused.message().contains("--max-staleness") {
            Ok(refused)
        } else {
            Err("another error")
        }
    })
    .await;
    assert_eq!(refused.code(), Code::Unavailable);
    replicas.kill(0);

    replicas.launch(0);
    let client = replicas.client(0);
    let alone = wait::until_ok("a response of the only running replica", || async {
        list(&client, "1h").await.map_err(|status| status.message().to_owned())
    })
    .await;
    assert_eq!(alone.get_ref().clusters.len(), 1);
}
