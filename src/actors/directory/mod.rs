//! The directory actor makes access follow the directories of connectors.
//!
//! Messages: the changes that arrive through SCIM, and an operator's decision about held removals.
//! Timers: on the leader, the rounds in which LDAP directories are asked, the removals that the
//! brake lets pass, and sign-outs; on all replicas, the problems and metrics of the directories.
//!
//! A *leaver* is a user whom the directory no longer admits. The *brake* holds a mass removal of
//! leavers until an operator has decided about it.

pub mod gaps;
mod problems;
pub mod reported;
mod round;
pub mod scan;
mod sign_outs;
mod unstored_dns;

use std::collections::BTreeMap;
use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Actor, AsyncContext as _, Context, Handler, Message, ResponseFuture, WrapFuture as _};
use muster_identity::connectors::Connector;
use muster_log::{self as log, Internal, RemoveAccess, ReviewDirectory};
use muster_replica::CallError;
use muster_state::directory::brake::{Brake, Review};
use muster_state::directory::coverage::{Gap, GapKind, Protocol};
use muster_state::directory::reason::{Reason, Reasons};
use muster_state::identity::accounts::AccountRef;
use muster_state::{State, limits};
use tokio::time::{Instant, sleep};

use self::problems::ReportDirectories;
use self::round::{GroupProgress, Round};
use super::own_call;
use crate::context::ServerContext;
use crate::context::mailbox::{On, ReplicaActor};

const ROUND_INTERVAL: Duration = Duration::from_secs(20);
const TICK_INTERVAL: Duration = Duration::from_millis(500);
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
const SIGN_OUT_INTERVAL: Duration = Duration::from_secs(3);

/// Heartbeats and logins wait while a batch is applied. So a batch takes about as long as a heartbeat, and the
/// log is free for them in between.
const REMOVALS_PER_BATCH: usize = 10;
const BATCH_PAUSE: Duration = Duration::from_millis(5);
const PASS_DURATION_MAX: Duration = Duration::from_secs(1);
const _: () = assert!(REMOVALS_PER_BATCH <= limits::REMOVALS_PER_COMMAND_MAX);

/// A command ends with the item that exceeds this size.
const COMMAND_BYTES_TARGET: usize = 256 << 10;

pub struct DirectoryActor {
    server: &'static ServerContext,
    /// The state of the rounds, by the ID of the connector.
    rounds: BTreeMap<String, Schedule>,
}

enum Schedule {
    Running,
    Waiting { until: Instant, progress: GroupProgress },
}

/// A connector whose directory is polled, or sends its changes through SCIM.
#[derive(Clone)]
pub struct FollowedConnector {
    pub record: log::Connector,
    pub connector: Connector,
}

impl FollowedConnector {
    fn protocol(&self) -> Protocol {
        if self.connector.directory().is_polled {
            Protocol::Ldap
        } else {
            Protocol::Scim(self.connector.group_names())
        }
    }

    pub fn review(&self, server: &ServerContext, state: &State) -> Review {
        let percent_max = self.connector.directory().removal_percent_max;
        let reported = server.reported.get(state);
        let brake = Brake { percent_max, reported: &reported, now: server.now() };
        state.directory_view().review_removals(&self.record.id, brake)
    }

    /// It visits all accounts and all users of clusters.
    pub fn gaps(&self, server: &ServerContext, state: &State) -> Vec<Gap> {
        let reported = server.reported.get(state);
        let mut gaps = state.directory_view().directory_gaps(
            &self.record.id,
            &self.protocol(),
            &reported,
            server.now(),
        );

        // Any of these users may belong to this directory.
        let outstanding = server.reported.outstanding_sign_outs(state).into_iter();
        let subjects = outstanding
            .map(|it| format!("{} at {}: {}", it.user.address(), it.cluster, it.delay.text()));
        gaps.extend(Gap::about(GapKind::OutstandingSignOuts, subjects));
        gaps
    }
}

impl ServerContext {
    /// Leaves out a connector that this replica cannot open; the checks of connectors report it.
    pub fn followed_connectors(&self, state: &State) -> Vec<FollowedConnector> {
        let records = state.identity().connectors().iter();
        records.filter_map(|record| self.followed_connector(state, &record.id)).collect()
    }

    pub fn followed_connector(&self, state: &State, id: &str) -> Option<FollowedConnector> {
        let record = state.identity().connectors().get(id)?;
        let connector = self.open_connector(record)?;
        if !connector.directory().is_followed() {
            return None;
        }
        Some(FollowedConnector { record: record.clone(), connector })
    }
}

accept_commands!(DirectoryActor, muster_state::owner::Directory);

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct StartRounds;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct RemoveDue;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct SignOutDue;

impl DirectoryActor {
    pub fn new(server: &'static ServerContext) -> DirectoryActor {
        DirectoryActor { server, rounds: BTreeMap::new() }
    }

    /// An operator who has connectors checked more often also has directories asked more often.
    /// Turning those checks off with an interval of zero does not stop the rounds.
    fn round_interval(&self) -> Duration {
        let check_interval = self.server.config.connector_check_interval;
        if check_interval.is_zero() { ROUND_INTERVAL } else { check_interval.min(ROUND_INTERVAL) }
    }

    /// Each round runs by itself, so that a directory that hangs delays no other one.
    fn start_round_if_due(&mut self, followed: FollowedConnector, context: &mut Context<Self>) {
        let id = followed.record.id.clone();
        let progress = match self.rounds.get(&id) {
            None => GroupProgress::default(),
            Some(Schedule::Waiting { until, progress }) if *until <= Instant::now() => {
                progress.clone()
            }
            Some(Schedule::Waiting { .. } | Schedule::Running) => return,
        };

        let interval = self.round_interval();
        let until = Instant::now() + interval;
        let round = Round::new(self.server, followed, interval, progress);
        self.rounds.insert(id.clone(), Schedule::Running);
        context.spawn(Box::pin(round.run()).into_actor(self).map(move |progress, this, _| {
            this.rounds.insert(id, Schedule::Waiting { until, progress });
        }));
    }
}

impl Actor for DirectoryActor {
    type Context = Context<DirectoryActor>;
}

impl ReplicaActor for DirectoryActor {
    const NAME: &'static str = "directory";

    fn start_timers(&self, context: &mut Self::Context) {
        let server = self.server;
        if !server.config.drill {
            server.directory.every(TICK_INTERVAL, On::Leader, StartRounds, server, context);
        }
        server.directory.every(TICK_INTERVAL, On::Leader, RemoveDue, server, context);
        server.directory.every(SIGN_OUT_INTERVAL, On::Leader, SignOutDue, server, context);
        server.directory.every(
            REPORT_INTERVAL,
            On::AllReplicas,
            ReportDirectories,
            server,
            context,
        );
    }
}

impl Handler<StartRounds> for DirectoryActor {
    type Result = ();

    fn handle(&mut self, _: StartRounds, context: &mut Self::Context) {
        let state = self.server.reader.local();
        self.rounds.retain(|id, _| state.identity().connectors().get(id).is_some());
        for followed in self.server.followed_connectors(&state) {
            if followed.connector.directory().is_polled {
                self.start_round_if_due(followed, context);
            }
        }
    }
}

impl Handler<RemoveDue> for DirectoryActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: RemoveDue, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        Box::pin(async move {
            if let Err(error) = remove_due(server).await {
                tracing::warn!(%error, "cannot revoke the access of users removed from the directory, will retry");
            }
        })
    }
}

impl Handler<SignOutDue> for DirectoryActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: SignOutDue, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        Box::pin(async move {
            if let Err(error) = sign_outs::propose_due(server).await {
                tracing::warn!(%error, "cannot sign out users without an account, will retry");
            }
        })
    }
}

async fn remove_due(server: &ServerContext) -> Result<(), CallError> {
    let state = server.reader.local();
    for record in state.identity().connectors().iter() {
        let Some(connector) = server.open_connector(record) else { continue };
        let is_followed = connector.directory().is_followed();
        let followed = FollowedConnector { record: record.clone(), connector };
        let review = if is_followed { followed.review(server, &state) } else { Review::default() };

        carry_out(server, &state, &record.id, &review).await?;

        let held = review.held_reasons.iter().take(limits::HELD_REASONS_MAX);
        let command = ReviewDirectory {
            connector_id: record.id.clone(),
            connector_version: record.version,
            is_followed,
            held: held.map(Reason::to_message).collect(),
        };
        if state.directory_view().is_new_review(&command) {
            server.proposer().execute(own_call(Internal::AuthServer), command).await?;
        }
    }
    Ok(())
}

/// Carries out due removals for at most [`PASS_DURATION_MAX`]. The next tick continues with a new review,
/// which puts a leaver who has appeared meanwhile before the rest of a large group.
async fn carry_out(
    server: &ServerContext,
    state: &State,
    connector: &str,
    review: &Review,
) -> Result<(), CallError> {
    let until = Instant::now() + PASS_DURATION_MAX;
    for (number, user_ids) in review.due.chunks(REMOVALS_PER_BATCH).enumerate() {
        if number > 0 {
            sleep(BATCH_PAUSE).await;
        }

        let command = RemoveAccess {
            connector_id: connector.to_owned(),
            user_ids: user_ids.to_vec(),
            reviewed_index: state.index(),
            held: held_among(state, connector, user_ids, &review.held_reasons),
        };
        server.proposer().execute(own_call(Internal::AuthServer), command).await?;

        if Instant::now() >= until {
            break;
        }
    }
    Ok(())
}

/// The held reasons that the pending removals of these accounts have.
fn held_among(
    state: &State,
    connector: &str,
    user_ids: &[String],
    held: &Reasons,
) -> Vec<log::RemovalReason> {
    let findings = user_ids
        .iter()
        .map(|user_id| state.directory_view().pending_finding(AccountRef { connector, user_id }));
    let pending: Reasons = findings.flat_map(|finding| Reason::all_of(&finding)).collect();
    pending.intersection(held).map(Reason::to_message).collect()
}
