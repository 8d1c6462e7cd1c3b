//! The rules of earlier feature levels, by subject. A group applies them until its upgrade is
//! finalized, and a replica when it replays the log of that time, so they must not change.
//!
//! A current rule hands over to this folder with one early return. A name such as
//! `evaluate_at_level_7` has the last level at which the function applies. Lower levels use it too,
//! unless it hands over in turn. `upgrade` has the steps that run when the level rises.

pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod directory;
mod history;
pub(crate) mod incidents;
pub(crate) mod management;
pub(crate) mod monitoring;
pub(crate) mod notifications;
pub(crate) mod people;
pub(crate) mod provider;
pub(crate) mod registration;
mod upgrade;
