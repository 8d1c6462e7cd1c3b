//! The actors that own commands. A request handler can send a command only to the actor that its
//! `ReplicatedCommand::Owner` names. To list the commands of an actor:
//!
//! ```sh
//! git grep -h -B1 'Owner = owner::Monitor' src/state
//! ```

pub enum Audit {}
pub enum Directory {}
pub enum Heartbeat {}
pub enum Identity {}
pub enum License {}
pub enum Management {}
pub enum Monitor {}
pub enum Notifier {}
pub enum Session {}
