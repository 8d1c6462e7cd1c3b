//! Times in forms. All times of a form are in the zone of its field `zone`.

use muster_base::calendar::{Direction, TimeContext, TimeInput, Zone};
use muster_views::fleet::rfc3339;
use prost_types::Timestamp;
use tonic::Status;

use crate::console::field::Field;
use crate::console::request_context::RequestContext;
use crate::console::visitor_zone;

pub(in crate::console) fn zone_field(chosen: Zone) -> Field {
    let mut options: Vec<_> = Zone::names().map(|name| (name, name)).collect();
    if options.iter().all(|(name, _)| *name != chosen.name()) {
        options.push((chosen.name(), chosen.name()));
    }
    Field::new("zone", "Time zone", chosen.name()).options(&options)
}

/// The zone in which a form shows its times: the one that was sent, or else the visitor's.
pub(in crate::console) fn shown_zone(context: &RequestContext) -> Zone {
    if !context.get("zone").is_empty()
        && let Ok(zone) = entered_zone(context)
    {
        return zone;
    }
    visitor_zone::current()
}

pub(in crate::console) fn entered_zone(context: &RequestContext) -> Result<Zone, Status> {
    let zone = context.get("zone").parse();
    zone.map_err(|reason| Status::invalid_argument(format!("the time zone is invalid: {reason}")))
}

/// The future time in a field; none if the field is empty. `resolve` decides whether a day stands for
/// its start or its end.
pub(in crate::console) fn entered_time(
    context: &RequestContext,
    field: &str,
    resolve: fn(TimeInput, TimeContext) -> Timestamp,
) -> Result<Option<Timestamp>, Status> {
    let text = context.get(field).trim();
    if text.is_empty() {
        return Ok(None);
    }
    let input =
        text.parse().map_err(|syntax| Status::invalid_argument(format!("the {field} {syntax}")))?;

    let zone = entered_zone(context)?;
    let now = context.server.now().to_proto().unwrap_or_default();
    let time_context =
        TimeContext { now, direction: Direction::Future, local_zone: zone, date_zone: zone };
    let seconds = resolve(input, time_context).seconds;
    if seconds <= now.seconds {
        let time = zone.describe(seconds);
        return Err(Status::invalid_argument(format!("the {field} is in the past: {time}")));
    }
    Ok(Some(Timestamp { seconds, nanos: 0 }))
}

/// The value of a date picker, such as `2030-01-31T18:00`.
pub(in crate::console) fn picker_value(time: Option<Timestamp>, zone: Zone) -> String {
    let local = time.and_then(|time| zone.local(time.seconds));
    let text = rfc3339(local.map(|seconds| Timestamp { seconds, nanos: 0 }));
    text.strip_suffix(":00Z").unwrap_or(text.trim_end_matches('Z')).to_owned()
}
