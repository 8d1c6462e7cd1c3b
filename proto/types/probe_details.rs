//! Names and details of probes that the server recognizes. Agents of earlier releases send the same
//! texts, and replicated rules read them, so they must not change.

/// The name of the probe that starts a login.
pub const LOGIN: &str = "login";

/// An operator has turned the probe off.
pub const TURNED_OFF: &str = "it is turned off";

/// An operator has given the probe `url` nothing to check.
pub const NO_URL: &str = "the agent has no --url";

pub const TOKEN_REJECTED: &str = "pachd rejects the agent's token";
