//! Queues and batches between the API and the Raft group. They contain no business rules.
//!
//! ```text
//! api ──► FleetCommands ────► Proposer ──► Group (crate muster-cluster) ──► Machine ──► State
//!    ├──► AuthCommands ───────┤              ▲
//!    ├──► Auditor ────────────┤              │
//!    ├──► Heartbeats ─────────┘              │
//!    └──► Reader ────────────────────────────┘
//! ops ──► Replica ───────────────────────────┘
//! ```
//!
//! [`FleetCommands`], [`AuthCommands`], [`GrantCommands`], [`Heartbeats`] and [`Auditor`] are
//! handles of `actix` actors on a separate thread ([`ActorThread`]). Handles are passed as
//! parameters; there is no global registry. Each actor holds a guard of the
//! [supervisor](crate::supervisor): if it stops, or one of its timers panics, the process exits, as
//! it could serve only a part of the requests.

mod activation_code_cipher;
mod auditor;
mod auth_commands;
mod call;
mod command_actor;
mod fleet_commands;
mod grant_commands;
mod group_clock;
mod health;
mod heartbeat;
mod heartbeat_queue;
mod leader_timer;
mod license_server_link;
mod machine;
mod member_reports;
mod monitor;
mod notifier;
mod pending_audit;
mod proposer;
mod reader;
mod replica;
mod retry;
mod runtime_watchdog;
mod secret_counts;
mod server_events;
mod thread;

pub use activation_code_cipher::ActivationCodeCipher;
pub use auditor::{Auditor, AuditorOptions, LoginProblem};
pub use auth_commands::{AuthCommands, AuthOptions};
pub use call::{Call, CallError, CallOrigin, NotDone, ReadConsistency, ResponseIndex};
pub use fleet_commands::{ClusterRegistration, FleetCommands, FleetOptions};
pub use grant_commands::{GrantCommands, GrantOptions, SigningKeyGenerator};
pub use group_clock::GroupClock;
pub use health::{CLOCK_SKEW_MAX_MS, Problem};
pub use heartbeat::{HeartbeatAck, Heartbeats, check_heartbeat_locally, heartbeat_results};
pub use license_server_link::{
    LicenseServerLink, LicenseServerLinkOptions, reencrypt_registration,
};
pub use machine::Machine;
pub use monitor::{EvaluationSchedule, FleetMonitor};
pub use notifier::{
    NotificationSender, Notifier, TestResult, check_receiver_url, encrypt_webhook_secret,
    is_webhook_secret, receiver_url, reencrypt_webhook_secrets,
};
pub use proposer::{CommittedReply, Proposer};
pub use reader::{Reader, StateRead};
pub use replica::{DiskHealth, Expiry, Replica, ReplicaInfo};
pub use retry::{ATTEMPT_TIMEOUT, RETRY_DELAY};
pub use runtime_watchdog::RuntimeWatchdog;
pub use server_events::{ServerEventProposer, ServerEvents};
pub use thread::ActorThread;
