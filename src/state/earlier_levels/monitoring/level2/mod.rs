//! The rules of feature level 2, which has no incidents: a group applies them until all its voters
//! are upgraded, and a replica when it replays the log of that time. They must not change.

mod clusters;
mod disruption;
mod event_windows;
mod group;
pub(crate) mod heartbeats;
mod incidents;

pub(crate) use self::disruption::Disruptions;
pub(crate) use self::event_windows::EventWindows;
