//! Histories of client operations, from simulations and real processes, and two linearizability
//! checkers. [`Record`] defines the JSON format of a line.

mod certificate;
mod check;
mod events;
mod file;
mod model;
#[cfg(test)]
mod pruning_tests;
#[cfg(test)]
mod tests;
mod wgl;

use std::collections::BTreeMap;

pub(crate) use check::{HistoryReport, TestResult, check_history};
pub(crate) use file::{read, write};
use serde::{Deserialize, Serialize};

pub(crate) const LICENSE_KEY: &str = "license";
pub(crate) const TOKEN_PREFIX: &str = "token-";
/// Key of operations on all keys.
pub(crate) const ALL_KEYS: &str = "*";

/// One line of a history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Record {
    /// Executes one operation at a time. After an `info` its number is not used again.
    pub(crate) process: u64,
    #[serde(rename = "type")]
    pub(crate) phase: RecordType,
    pub(crate) op: Op,
    /// The id of a cluster, [`LICENSE_KEY`], [`TOKEN_PREFIX`] with a number, or [`ALL_KEYS`].
    pub(crate) key: String,
    pub(crate) value: RecordValue,
    /// Microseconds on a monotonic clock.
    pub(crate) time: u64,
    /// Of an `ok`: the log index of the response. Of an `info` of a simulation: the index at which
    /// the operation was applied, 0 if it was not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) index: Option<u64>,
    /// The request id, if the request can be retried with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) request: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RecordType {
    Invoke,
    /// A response, also if the request was rejected.
    Ok,
    /// It was not applied and never will be.
    Fail,
    /// Unknown outcome.
    Info,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Op {
    Add,
    Update,
    Delete,
    Beat,
    /// Returns all clusters, and the license if the value contains a code.
    List,
    Activate,
    License,
    /// Deletes the license and all clusters.
    Clear,
    /// Activates auth. Only this token is valid afterwards.
    AuthOn,
    /// Deactivates auth and revokes all tokens.
    AuthOff,
    /// Issues a token.
    Grant,
    Revoke,
    /// Revokes all tokens of an owner.
    Sweep,
    /// Revokes all tokens of an owner and issues this one.
    Rotate,
    /// Returns the owner of a token.
    Who,
}

impl Op {
    pub(crate) fn is_read(self) -> bool {
        matches!(self, Op::List | Op::License | Op::Who)
    }
}

/// The parameters of an `invoke`, or the response of an `ok`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct RecordValue {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) secret: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user_address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<String>,
    /// Identifies the license; empty for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) code: Option<String>,
    /// The owner of a token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) owner: Option<String>,
    /// The token expires at an unknown time.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) passing: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) result: Option<ResultCode>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rows: Option<BTreeMap<String, ClusterRow>>,
}

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ResultCode {
    Done,
    /// The cluster id exists, or the token is valid.
    Taken,
    /// The cluster or token does not exist.
    Unknown,
    /// Invalid cluster id or secret.
    Invalid,
    /// There is no valid license, or its limit is reached.
    Unlicensed,
    /// The caller is not authorized, or auth is in the wrong state.
    Denied,
}

/// A cluster in a list. Fields that the list does not contain are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ClusterRow {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user_address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<String>,
}
