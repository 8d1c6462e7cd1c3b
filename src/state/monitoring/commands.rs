//! The commands that evaluate the fleet, set the grace period, and declare an outage.
//!
//! The leader sends `EvaluateFleet` regularly, so the command is also its *report* that the group
//! is available.

use std::time::Duration;

use muster_log::{ConfigureMonitoring, DeclareOutage, EvaluateFleet, Rejection, RejectionKind};
use muster_system::saturating_cast;

use crate::access::{AccessRule, FLEET_CHANGE};
use crate::auth::principal::Principal;
use crate::command::ReplicatedCommand;
use crate::events::{Details, Event};
use crate::fleet::health::timeline::Outage;
use crate::level::Feature;
use crate::rejection::{self, invalid};
use crate::rpcs::{self, Rpc};
use crate::texts::seconds_with_zeros;
use crate::time::LogTime;
use crate::{State, limits, owner, selector};

impl ReplicatedCommand for EvaluateFleet {
    type Owner = owner::Monitor;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;

    fn audited_resource(&self, _: &State) -> Option<String> {
        None
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        if !state.has(Feature::FleetMonitoring) {
            return Err(rejection::new(RejectionKind::CommandIncomplete));
        }
        if self.clusters.len() > limits::CLUSTERS_PER_COMMAND_MAX {
            let limit = saturating_cast::<u64>(limits::CLUSTERS_PER_COMMAND_MAX);
            return Err(rejection::limit_exceeded(RejectionKind::CommandTooLarge, limit));
        }

        let now = state.time;
        let is_new_term = self.term != state.monitoring.outages.term();
        if is_new_term {
            state.delivery_handler().repeat_undeliverable_mail();
        }
        if self.gap_max_ms > 0 && state.has(Feature::ExcusedStalls) {
            state.monitoring.outages.excuse_stall(Duration::from_millis(self.gap_max_ms), now);
        }
        state.monitor().report_available(self.term, now);
        state.fleet.deleted.trim(now);
        state.monitoring.excuse_disconnected_regions(now);
        if !self.members.is_empty() {
            state.monitor().report_members(&self.members, now);
        }

        state.monitor().start_planned(&self.occurrences, now);
        for id in &self.clusters {
            state.monitor().update_if_changed(id, now);
        }
        state.monitor().end_planned(now);
        state.monitor().end_immediate_silences(&self.clusters, now);

        state.evaluate_group();
        Ok(())
    }
}

impl ReplicatedCommand for ConfigureMonitoring {
    type Owner = owner::Monitor;
    type Reply = ();

    const ACCESS: AccessRule = AccessRule::Internal;
    const RPC: Option<Rpc> = None;
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = false;
    const IS_PERIODIC: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        Some("monitoring".to_owned())
    }

    fn execute(&self, state: &mut State, _: &Principal) -> Result<(), Rejection> {
        let grace = Duration::from_millis(self.grace_ms);
        if state.monitoring.grace != grace {
            state.monitoring.grace = grace;
            state.fleet.all_changed();
        }
        Ok(())
    }
}

/// Excuses the heartbeats that were missing in a past time. An empty region means all regions.
impl ReplicatedCommand for DeclareOutage {
    type Owner = owner::Monitor;
    type Reply = ();

    const ACCESS: AccessRule = FLEET_CHANGE;
    const RPC: Option<Rpc> = Some(rpcs::FLEET_DECLARE_OUTAGE);
    const SETTING_MAY_OWN: bool = false;
    const GROWS_STATE: bool = true;

    fn audited_resource(&self, _: &State) -> Option<String> {
        let region = self.outage.as_ref().map_or_default(|it| it.region.as_str());
        Some(if region.is_empty() { "outage".to_owned() } else { format!("outage:{region}") })
    }

    fn audited_change(&self, state: &State) -> Option<String> {
        let outage = self.outage.as_ref()?;
        let ago = |time: LogTime| seconds_with_zeros((state.time - time).as_secs());
        Some(format!("from {} ago until {} ago", ago(outage.start()), ago(outage.end())))
    }

    fn execute(&self, state: &mut State, caller: &Principal) -> Result<(), Rejection> {
        let missing = || rejection::with_subject(RejectionKind::CommandIncomplete, "outage");
        let declared = self.outage.as_ref().ok_or_else(missing)?;
        let start = declared.start();
        let end = declared.end();
        if !selector::is_label_value(&declared.region) {
            return Err(invalid("region", "it must be like a label value in Kubernetes"));
        }
        if start >= end || end > state.time {
            return Err(invalid("outage", "it must end after its start and before now"));
        }

        // This is a copy, so that a rejection leaves the expired regions in the state.
        let mut outages = state.monitoring.outages.clone();
        if state.has(Feature::Incidents) {
            outages.remove_expired_regions(state.time);
        }
        if outages.regions() >= limits::OUTAGE_REGIONS_MAX && !outages.has_region(&declared.region)
        {
            return Err(rejection::too_many("regions with outages", limits::OUTAGE_REGIONS_MAX));
        }

        outages.insert(&declared.region, Outage { start, end });
        state.monitoring.outages = outages;
        state.monitor().excuse_absences(&declared.region, Outage { start, end });

        let details = Details::Unavailable { is_declared: true };
        let event = Event::of_region(&declared.region, details).by(caller.name());
        state.events.record(state.entry(), event.with_duration(end - start));
        state.fleet.all_changed();
        Ok(())
    }
}
