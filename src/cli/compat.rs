//! The hidden commands `muster fleet` and `muster notification`, which scripts may still use. Each has the
//! arguments of a current command, and runs that one.

use clap::Subcommand;

use crate::access::{self, Access};
use crate::arguments::listing::ListOptions;
use crate::client::connect::Invocation;
use crate::cluster::{self, Cluster};
use crate::output::Failure;
use crate::policy::{self, Policy};
use crate::receiver::{self, Receiver};
use crate::silence::{self, Silence};

/// The earlier name of `muster cluster`, `policy`, `access` and `silence`.
#[derive(Debug, Subcommand)]
pub(crate) enum Fleet {
    /// Runs `muster cluster list`.
    List(Box<cluster::list::List>),
    /// Runs `muster cluster describe`.
    Describe(cluster::describe::Describe),
    /// Runs `muster cluster report`.
    Report(Box<cluster::report::Report>),
    /// Runs `muster cluster update`.
    Set(Box<cluster::update::Update>),
    /// Runs `muster cluster label`.
    Label(Box<cluster::label::Label>),
    /// Runs `muster cluster outage`.
    Outage(cluster::outage::Outage),
    /// Runs `muster cluster events`.
    Events(Box<cluster::events::Events>),
    /// Runs `muster cluster create`.
    Enroll(Box<cluster::enroll::Enroll>),
    /// Runs `muster cluster delete`.
    Delete(Box<cluster::delete::Delete>),
    /// Runs `muster cluster enrollment-token`.
    #[command(subcommand)]
    EnrollmentToken(cluster::enrollment_token::EnrollmentTokens),
    /// Runs `muster cluster rotate-secrets`.
    RotateSecrets(Box<cluster::rotate::RotateSecrets>),
    /// Runs `muster cluster ca`.
    #[command(subcommand)]
    Ca(cluster::ca::Ca),
    /// Runs `muster access list`.
    Access(Box<access::Query>),
    #[command(subcommand)]
    Maintenance(FleetMaintenance),
    #[command(subcommand)]
    Policy(FleetPolicy),
}

/// The earlier name of `muster silence`.
#[derive(Debug, Subcommand)]
pub(crate) enum FleetMaintenance {
    /// Runs `muster silence create`.
    Start(Box<silence::Create>),
    /// Runs `muster silence end`.
    End(silence::End),
    /// Runs `muster silence list`.
    List(silence::List),
    /// Runs `muster silence describe`.
    Describe(silence::Describe),
}

/// The earlier name of `muster policy`.
#[derive(Debug, Subcommand)]
pub(crate) enum FleetPolicy {
    /// Runs `muster policy create`.
    Set(Box<policy::Create>),
    /// Runs `muster policy update`.
    Update(Box<policy::Update>),
    /// Runs `muster policy delete`.
    Remove(policy::Delete),
    /// Runs `muster policy list`.
    List(policy::List),
    /// Runs `muster policy describe`.
    Describe(policy::Describe),
    /// Runs `muster policy confirm`.
    Confirm(crate::arguments::confirm::ConfirmOptions),
}

/// The earlier name of `muster receiver`.
#[derive(Debug, Subcommand)]
pub(crate) enum Notification {
    /// Runs `muster receiver create`.
    Add(Box<receiver::Create>),
    /// Runs `muster receiver list`.
    List(ListOptions),
    /// Runs `muster receiver describe`.
    Describe(receiver::Named),
    /// Runs `muster receiver test`.
    Test(receiver::Named),
    /// Runs `muster receiver delete`.
    Remove(receiver::Delete),
    /// Runs `muster receiver retry`.
    Retry(receiver::Named),
}

impl Fleet {
    pub(crate) async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let command = match self {
            Fleet::List(arguments) => Cluster::List(arguments),
            Fleet::Describe(arguments) => Cluster::Describe(arguments),
            Fleet::Report(arguments) => Cluster::Report(arguments),
            Fleet::Set(arguments) => Cluster::Update(arguments),
            Fleet::Label(arguments) => Cluster::Label(arguments),
            Fleet::Outage(arguments) => Cluster::Outage(arguments),
            Fleet::Events(arguments) => Cluster::Events(arguments),
            Fleet::Enroll(arguments) => Cluster::Create(arguments),
            Fleet::Delete(arguments) => Cluster::Delete(arguments),
            Fleet::EnrollmentToken(arguments) => Cluster::EnrollmentToken(arguments),
            Fleet::RotateSecrets(arguments) => Cluster::RotateSecrets(arguments),
            Fleet::Ca(arguments) => Cluster::Ca(arguments),
            Fleet::Access(arguments) => {
                return Box::pin(access::run(Access::List(arguments), invocation)).await;
            }
            Fleet::Maintenance(command) => {
                return Box::pin(silence::run(command.into(), invocation)).await;
            }
            Fleet::Policy(command) => {
                return Box::pin(policy::run(command.into(), invocation)).await;
            }
        };
        cluster::run(command, invocation).await
    }
}

impl From<FleetMaintenance> for Silence {
    fn from(command: FleetMaintenance) -> Silence {
        match command {
            FleetMaintenance::Start(arguments) => Silence::Create(arguments),
            FleetMaintenance::End(arguments) => Silence::End(arguments),
            FleetMaintenance::List(arguments) => Silence::List(arguments),
            FleetMaintenance::Describe(arguments) => Silence::Describe(arguments),
        }
    }
}

impl From<FleetPolicy> for Policy {
    fn from(command: FleetPolicy) -> Policy {
        match command {
            FleetPolicy::Set(arguments) => Policy::Create(arguments),
            FleetPolicy::Update(arguments) => Policy::Update(arguments),
            FleetPolicy::Remove(arguments) => Policy::Delete(arguments),
            FleetPolicy::List(arguments) => Policy::List(arguments),
            FleetPolicy::Describe(arguments) => Policy::Describe(arguments),
            FleetPolicy::Confirm(arguments) => Policy::Confirm(arguments),
        }
    }
}

impl From<Notification> for Receiver {
    fn from(command: Notification) -> Receiver {
        match command {
            Notification::Add(arguments) => Receiver::Create(arguments),
            Notification::List(arguments) => Receiver::List(arguments),
            Notification::Describe(arguments) => Receiver::Describe(arguments),
            Notification::Test(arguments) => Receiver::Test(arguments),
            Notification::Remove(arguments) => Receiver::Delete(arguments),
            Notification::Retry(arguments) => Receiver::Retry(arguments),
        }
    }
}
