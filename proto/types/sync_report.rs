//! The limits of the lists in a report, for the agent and the server.

use prost::Message;

/// Bytes of the lost locks in the report of an agent. Once their users are locked again, it has the
/// next ones.
pub const LOST_LOCKS_BYTES_MAX: usize = 8 << 10;

/// Bytes of the roles that the server keeps for an agent.
pub const BOUND_ROLES_BYTES_MAX: usize = 16 << 10;

/// The first items that fit into a repeated field of this size.
pub fn within<T: Message>(bytes_max: usize, items: impl Iterator<Item = T>) -> Vec<T> {
    let mut bytes = 0;
    let fits = |item: &T| {
        bytes += item.encoded_len() + 2;
        bytes <= bytes_max
    };
    items.take_while(fits).collect()
}

/// The principal with which an agent administers its cluster.
pub const AGENT_ROBOT: &str = "robot:muster-agent";

/// One part of a report on access. With the agent's credentials, it fits into the request of a caller
/// without a token.
pub const ACCESS_PART_BYTES_MAX: usize = 48 << 10;

/// The detail of a role that is left behind, if the agent has seen it disappear and come back. Agents store
/// this text and a replicated rule compares it, so it must not change.
pub const ROLE_RETURNED: &str = "it was withdrawn and has come back, for example with a restore of the \
                                 cluster: remove it there, or grant it with a policy";
