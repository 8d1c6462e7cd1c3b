//! The management actor owns enrollments, access policies, rotations and the reports of agents.
//!
//! Messages: the [`Report`] or the [`Renewal`] of an agent, and the commands that enroll a cluster, change enrollment
//! tokens and policies, request and submit new secrets, announce a CA, request and submit reports on
//! access, and record a rollback.
//! Timers: on all replicas, a check for changes, which wakes the waiting calls of agents, and the
//! writing of renewals, and the search for problems of the fleet; on the leader, the end of policies,
//! the history of access, and the roles of released addresses.
//!
//! After a user is locked, all agents report at once. So reports are
//! written in batches: while one log entry is being committed, the next one fills. Nobody waits for
//! the renewal of an unchanged report, so the renewals of a whole second join one batch.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use actix::fut::ActorFutureExt as _;
use actix::{Actor, AsyncContext as _, Context, Handler, Message, ResponseFuture, WrapFuture as _};
use muster_base::runtime::supervisor;
use muster_log::command::Kind;
use muster_log::{EndPolicies, Internal, RecordSyncs, SyncRecord};
use muster_monitoring::schedule::COMMAND_BYTES;
use muster_replica::CallError;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::oneshot;

use super::own_call;
use crate::context::ServerContext;
use crate::context::mailbox::{On, ReplicaActor, Reply, Request};
use crate::returned_roles::{self, SearchedReports};

/// How long a [`Renewal`] waits for others.
pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(200);
const POLICY_END_INTERVAL: Duration = Duration::from_secs(1);
/// What changes at Muster and back within this time is only in the audit log.
const HISTORY_INTERVAL: Duration = Duration::from_secs(2);
const RETURNED_ROLES_INTERVAL: Duration = Duration::from_secs(2);
const FLEET_PROBLEMS_INTERVAL: Duration = Duration::from_secs(5);
/// After this time without a quorum, waiting agents are sent to other replicas, which may have a lock
/// for them. Longer than an election usually takes.
const TIME_WITHOUT_QUORUM_MAX: Duration = Duration::from_secs(5);

/// The call of an agent that waits until its report is stored.
type Waiter = oneshot::Sender<Result<(), CallError>>;

pub struct ManagementActor {
    server: &'static ServerContext,
    /// The reports for the next entries. The mailbox limits their number.
    waiting: VecDeque<(SyncRecord, Option<Waiter>)>,
    /// The renewals of the current interval, by the ID of their cluster.
    renewals: BTreeMap<String, SyncRecord>,
    is_writing: bool,
    searched_reports: Arc<Mutex<SearchedReports>>,
}

accept_commands!(ManagementActor, muster_state::owner::Management);

/// The command with which a login gives an address to its next owner.
pub struct HandOverAddress(pub Kind);

/// Stores the report of an agent.
pub struct Report(pub SyncRecord);

/// Renews an unchanged report without a reply. If it is lost, the agent's next call repeats it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Renewal(pub SyncRecord);

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct WriteRenewals;

/// Publishes the current revision of the management, which wakes the waiting calls of agents.
#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct Announce;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct RemoveEnded;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct FindFleetProblems;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct RecordHistory;

#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
struct WithdrawReturnedRoles;

impl ManagementActor {
    pub fn new(server: &'static ServerContext) -> ManagementActor {
        ManagementActor {
            server,
            waiting: VecDeque::new(),
            renewals: BTreeMap::new(),
            is_writing: false,
            searched_reports: Arc::default(),
        }
    }

    /// Proposes the waiting reports until there are none.
    fn write(&mut self, context: &mut Context<Self>) {
        if self.is_writing || self.waiting.is_empty() {
            return;
        }
        self.is_writing = true;

        let mut records = Vec::new();
        let mut senders = Vec::new();
        let mut bytes = 0;
        while bytes < COMMAND_BYTES
            && let Some((record, sender)) = self.waiting.pop_front()
        {
            bytes += record.encoded_len();
            records.push(record);
            senders.extend(sender);
        }

        let call = own_call(Internal::LicenseServer);
        let entry = self.server.proposer().execute(call, RecordSyncs { records });
        context.spawn(entry.into_actor(self).map(|result, this, context| {
            for sender in senders {
                // The agent that sent the report may have stopped waiting.
                drop(sender.send(result.clone()));
            }
            this.is_writing = false;
            this.write(context);
        }));
    }
}

impl Actor for ManagementActor {
    type Context = Context<ManagementActor>;
}

impl ReplicaActor for ManagementActor {
    const NAME: &'static str = "management";

    fn start_timers(&self, context: &mut Self::Context) {
        self.server.management.every(
            HISTORY_INTERVAL,
            On::Leader,
            RecordHistory,
            self.server,
            context,
        );
        self.server.management.every(
            RETURNED_ROLES_INTERVAL,
            On::Leader,
            WithdrawReturnedRoles,
            self.server,
            context,
        );
        self.server.management.every(
            FLEET_PROBLEMS_INTERVAL,
            On::AllReplicas,
            FindFleetProblems,
            self.server,
            context,
        );
        self.server.management.every(
            ANNOUNCE_INTERVAL,
            On::AllReplicas,
            Announce,
            self.server,
            context,
        );
        self.server.management.every(
            RENEWAL_INTERVAL,
            On::AllReplicas,
            WriteRenewals,
            self.server,
            context,
        );
        self.server.management.every(
            POLICY_END_INTERVAL,
            On::Leader,
            RemoveEnded,
            self.server,
            context,
        );
    }
}

impl Handler<Request<Report>> for ManagementActor {
    type Result = Reply;

    fn handle(&mut self, request: Request<Report>, context: &mut Self::Context) -> Reply {
        let (sender, receiver) = oneshot::channel();
        self.waiting.push_back((request.message.0, Some(sender)));
        self.write(context);
        Box::pin(async { receiver.await.unwrap_or(Err(CallError::MayBeDone)) })
    }
}

impl Handler<Request<HandOverAddress>> for ManagementActor {
    type Result = Reply;

    fn handle(&mut self, request: Request<HandOverAddress>, _: &mut Self::Context) -> Reply {
        let proposer = self.server.proposer();
        Box::pin(async move { proposer.propose(request.call, request.message.0).await.map(drop) })
    }
}

impl Handler<WithdrawReturnedRoles> for ManagementActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: WithdrawReturnedRoles, _: &mut Self::Context) -> Self::Result {
        Box::pin(returned_roles::withdraw(self.server, Arc::clone(&self.searched_reports)))
    }
}

impl Handler<Renewal> for ManagementActor {
    type Result = ();

    fn handle(&mut self, Renewal(record): Renewal, _: &mut Self::Context) {
        self.renewals.insert(record.id.clone(), record);
    }
}

impl Handler<WriteRenewals> for ManagementActor {
    type Result = ();

    fn handle(&mut self, _: WriteRenewals, context: &mut Self::Context) {
        let renewals = std::mem::take(&mut self.renewals);
        self.waiting.extend(renewals.into_values().map(|record| (record, None)));
        self.write(context);
    }
}

impl Handler<RemoveEnded> for ManagementActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: RemoveEnded, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        let now = server.now();
        let ended = server.reader.with_local(|state| state.management().policies().ended(now));
        Box::pin(async move {
            if ended.is_empty() {
                return;
            }
            let call = own_call(Internal::AuthServer);
            if let Err(error) = server.proposer().execute(call, EndPolicies {}).await {
                tracing::warn!(?ended, %error, "cannot remove expired policies, will retry");
            }
        })
    }
}

impl Handler<RecordHistory> for ManagementActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: RecordHistory, _: &mut Self::Context) -> Self::Result {
        let server = self.server;
        Box::pin(async move {
            let state = server.reader.local();
            let now = server.now();
            for command in supervisor::blocking(move || state.unrecorded_access_facts(now)).await {
                if let Err(error) =
                    server.proposer().execute(own_call(Internal::AuthServer), command).await
                {
                    return tracing::debug!(%error, "cannot record the history of access, will retry");
                }
            }
        })
    }
}

impl Handler<FindFleetProblems> for ManagementActor {
    type Result = ();

    fn handle(&mut self, _: FindFleetProblems, _: &mut Self::Context) {
        crate::fleet_problems::check(self.server);
    }
}

impl Handler<Announce> for ManagementActor {
    type Result = ();

    fn handle(&mut self, _: Announce, _: &mut Self::Context) {
        let reader = &self.server.reader;
        let is_current = reader.max_age().is_some_and(|age| age <= TIME_WITHOUT_QUORUM_MAX);
        let revision = is_current.then(|| reader.with_local(|it| it.management().revision()));
        let announced = &self.server.management_revision;
        announced.send_if_modified(|last| {
            let has_changed = *last != revision;
            *last = revision;
            has_changed
        });
    }
}
