//! What is stored about the health of clusters. `monitoring` has the rules that change it.

pub(crate) mod alarm;
pub mod changes;
pub mod conditions;
pub mod counts;
pub(crate) mod learned_interval;
pub(crate) mod protection;
pub mod record;
pub mod status;
pub mod timeline;
pub mod totals;
pub mod transitions;
