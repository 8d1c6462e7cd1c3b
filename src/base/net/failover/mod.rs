//! The client of the agent and of all commands. It uses any replica that can serve.
//!
//! It knows the addresses that the user gave, all IP addresses of their host names, and the addresses
//! that the group has told it. A server without replicas, such as a pachd, is a group of one.

mod channel;
mod discovery;
mod known_replicas;
pub mod probe;
mod proxy_answer;
mod search;

pub use self::channel::{IsRepeatable, ServerChannel};
pub use self::discovery::{DISCOVER, Discovery};
pub use self::known_replicas::{KnownReplicas, ReplicaCache};
pub use self::proxy_answer::ProxyAnswer;
pub use self::search::{Found, Servers};
