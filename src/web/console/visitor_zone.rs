//! The time zone in which pages show times. The script stores the browser's zone in a cookie;
//! without it, the zone is UTC.
//!
//! The zone belongs to the task that handles the request, so that the many functions that format a
//! time need no argument for it.

use actix_web::HttpRequest;
use muster_base::calendar::Zone;

use crate::cookies::find;

/// `assets/console.js` sets it.
const COOKIE: &str = "muster-console-zone";

tokio::task_local! {
    static ZONE: Zone;
}

/// Awaits the handler of a request in the zone of its visitor.
pub(super) async fn scope<T>(request: &HttpRequest, handler: impl Future<Output = T>) -> T {
    let zone = find(request.headers(), COOKIE).and_then(|name| name.parse().ok());
    ZONE.scope(zone.unwrap_or_default(), handler).await
}

pub(super) fn current() -> Zone {
    ZONE.try_with(|zone| *zone).unwrap_or_default()
}
