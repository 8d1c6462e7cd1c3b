//! For pages that an earlier release has served: they load themselves again at each event, and connect
//! again after its end. Current pages poll, because a browser allows only six connections to a host.

use actix_web::HttpResponse;

use super::Outcome;
use super::request_context::RequestContext;

pub(super) async fn stream(_: &RequestContext) -> Outcome {
    Ok(HttpResponse::Ok().content_type("text/event-stream").body("data: changed\n\n"))
}
