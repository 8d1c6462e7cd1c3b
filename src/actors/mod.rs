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
//! [supervisor](crate::runtime::supervisor): if it stops, or one of its timers panics, the process exits, as
//! it could serve only a part of the requests.

mod audit;
mod backup;
mod heartbeat;
mod identity;
mod license;
mod monitor;
mod notifier;
mod session;

pub use audit::{Auditor, AuditorOptions, LoginProblem};
pub use backup::{BackupOptions, BackupScheduler};
pub use heartbeat::{HeartbeatAck, Heartbeats, check_heartbeat_locally, heartbeat_results};
pub use identity::{GrantCommands, GrantOptions, SigningKeyGenerator};
pub use license::link::{LicenseServerLink, LicenseServerLinkOptions, reencrypt_registration};
pub use license::{ClusterRegistration, FleetCommands, FleetOptions};
pub use monitor::server_events::{ServerEventProposer, ServerEvents};
pub use monitor::{EvaluationSchedule, FleetMonitor};
pub use notifier::Notifier;
pub use session::{AuthCommands, AuthOptions};
