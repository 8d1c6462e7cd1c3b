//! The documented errors of Slack, Teams and `PagerDuty`.

use std::time::Duration;

use super::{Group, Service, pagerduty, slack, teams, wait_for};
use crate::support::wait;
use crate::support::webhook_server::Response;

#[tokio::test(flavor = "multi_thread")]
async fn an_error_of_a_service_is_shown_and_loses_no_message() {
    let group = Group::start().await;
    let limited = Response { retry_after: Some(2), ..Response::new(429, "rate_limited") };
    let wrong_key = pagerduty::invalid("Length of 'routing_key' is incorrect");
    let cases = [
        (slack::API, Response::new(400, "invalid_payload"), "400: invalid_payload"),
        (slack::API, Response::new(403, "action_prohibited"), "403: action_prohibited"),
        (slack::API, Response::new(404, "no_service"), "404: no_service"),
        (slack::API, Response::new(404, "hush"), "404"),
        (slack::API, Response::new(410, "channel_is_archived"), "410"),
        (slack::API, limited, "429"),
        (slack::API, Response::new(500, "rollup_error"), "500: rollup_error"),
        (teams::API, Response::new(413, ""), "413"),
        (teams::API, Response::new(429, ""), "429"),
        (teams::API, teams::hidden_failure(413), "413"),
        (teams::API, teams::hidden_failure(429), "429"),
        (pagerduty::API, wrong_key, "400: the routing key is invalid"),
        (pagerduty::API, pagerduty::invalid(pagerduty::ROUTING_KEY), "400"),
        (pagerduty::API, Response::new(429, ""), "429"),
        (pagerduty::API, Response::new(500, ""), "500"),
    ];
    group.lose("payroll", "data").await;
    wait::until("the loss", || group.ok("incident list").contains("critical").then_some(()));
    let mut services = Vec::new();
    for (at, (api, response, _)) in cases.iter().enumerate() {
        let service = Service::start(*api);
        service.fail_with(Some(response.clone()));
        group.connect(*api, &service, &format!("r{at}"), "--min-severity critical -l team");
        services.push(service);
    }

    for (at, ((_, response, error), service)) in cases.iter().zip(&services).enumerate() {
        let (name, error) = (format!("r{at}"), format!("HTTP status {error}"));
        let listed = wait::until(&error, || {
            Some(group.listed(&name).to_string()).filter(|it| it.contains(&error))
        });
        assert!(!listed.contains("hush"), "{listed}");
        let attempts = if response.status == 410 { 1 } else { 2 };
        wait::until("a repetition", || (service.failed().len() >= attempts).then_some(()));
        service.fail_with(None);
        let (failed, pause) = (service.failed(), response.retry_after.unwrap_or(0));
        // The clock of the group may differ by some milliseconds.
        let pause = Duration::from_millis(pause * 950);
        assert!(failed.windows(2).all(|it| it[1] - it[0] >= pause), "{name}: {failed:?}");
        if response.status == 410 {
            assert_eq!(failed.len(), 1);
            group.ok(&format!("receiver retry {name}"));
        }
    }
    for service in &services {
        wait_for(service, "payroll", 1);
    }
    assert!(services.iter().all(|it| it.accepted().len() == 1));
    assert!(!group.replicas.log_text(0).contains("hush"));
}
