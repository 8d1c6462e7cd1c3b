//! Lends each group of rules the parts of the state that it needs.

use crate::State;
use crate::directory::{AccountHandler, DirectoryView};
use crate::identity::Accounts;
use crate::incidents::IncidentHandler;
use crate::management::{AgentHandler, Agents};
use crate::monitoring::{Evaluator, Monitor};
use crate::notifications::DeliveryHandler;
use crate::people::{People, PeopleHandler};

impl State {
    pub(crate) fn incident_handler(&mut self) -> IncidentHandler<'_> {
        IncidentHandler {
            entry: self.entry(),
            grace: self.monitoring.grace(),
            arrivals: &self.fleet.arrivals,
            events: &mut self.events,
            incidents: &mut self.incidents,
        }
    }

    pub(crate) fn delivery_handler(&mut self) -> DeliveryHandler<'_> {
        DeliveryHandler {
            entry: self.entry(),
            grace: self.monitoring.grace(),
            fleet: &self.fleet,
            events: &mut self.events,
            incidents: &mut self.incidents,
            receivers: &mut self.receivers,
        }
    }

    pub fn evaluator(&self) -> Evaluator<'_> {
        Evaluator {
            entry: self.entry(),
            arrivals: &self.fleet.arrivals,
            incidents: &self.incidents,
            monitoring: &self.monitoring,
        }
    }

    pub(crate) fn monitor(&mut self) -> Monitor<'_> {
        Monitor {
            entry: self.entry(),
            fleet: &mut self.fleet,
            events: &mut self.events,
            incidents: &mut self.incidents,
            monitoring: &mut self.monitoring,
        }
    }

    pub fn accounts(&self) -> Accounts<'_> {
        Accounts { entry: self.entry(), identity: &self.identity }
    }

    pub fn agents(&self) -> Agents<'_> {
        Agents {
            entry: self.entry(),
            licensing: &self.licensing,
            quarantine: &self.quarantine,
            fleet: &self.fleet,
            monitoring: &self.monitoring,
            identity: &self.identity,
            management: &self.management,
        }
    }

    pub(crate) fn agent_handler(&mut self) -> AgentHandler<'_> {
        AgentHandler {
            entry: self.entry(),
            licensing: &self.licensing,
            quarantine: &self.quarantine,
            fleet: &mut self.fleet,
            events: &mut self.events,
            monitoring: &self.monitoring,
            identity: &mut self.identity,
            management: &mut self.management,
        }
    }

    pub fn people(&self) -> People<'_> {
        People {
            entry: self.entry(),
            auth: &self.auth,
            identity: &self.identity,
            management: &self.management,
        }
    }

    pub(crate) fn people_handler(&mut self) -> PeopleHandler<'_> {
        PeopleHandler {
            entry: self.entry(),
            auth: &mut self.auth,
            events: &mut self.events,
            identity: &mut self.identity,
            management: &mut self.management,
        }
    }

    pub fn directory_view(&self) -> DirectoryView<'_> {
        DirectoryView {
            entry: self.entry(),
            auth: &self.auth,
            identity: &self.identity,
            management: &self.management,
            directories: &self.directories,
        }
    }

    pub(crate) fn account_handler(&mut self) -> AccountHandler<'_> {
        AccountHandler {
            entry: self.entry(),
            auth: &mut self.auth,
            audit: &mut self.audit,
            events: &mut self.events,
            identity: &mut self.identity,
            management: &mut self.management,
            directories: &mut self.directories,
        }
    }
}
