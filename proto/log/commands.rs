//! Conversions between the messages of commands and replies, and the enums that hold any of them.
//! `build.rs` takes their names from `command.proto`.

use crate::{Done, GrantEnded, Granted, command, reply};

/// What a command returns if it is not rejected.
pub trait CommandReply: Sized + Send + 'static {
    fn into_kind(self) -> reply::Kind;

    /// `None` if the reply has another type.
    fn from_kind(kind: reply::Kind) -> Option<Self>;
}

macro_rules! impl_commands {
    ($($name:ident),*) => {$(
        impl From<crate::$name> for command::Kind {
            fn from(command: crate::$name) -> command::Kind {
                command::Kind::$name(command)
            }
        }
    )*};
}
with_command_names!(impl_commands);

macro_rules! impl_replies {
    ($($name:ident),*) => {$(
        impl CommandReply for crate::$name {
            fn into_kind(self) -> reply::Kind {
                reply::Kind::$name(self)
            }

            fn from_kind(kind: reply::Kind) -> Option<Self> {
                if let reply::Kind::$name(reply) = kind { Some(reply) } else { None }
            }
        }
    )*};
}
with_reply_names!(impl_replies);

impl CommandReply for () {
    fn into_kind(self) -> reply::Kind {
        reply::Kind::Done(Done {})
    }

    fn from_kind(kind: reply::Kind) -> Option<()> {
        Done::from_kind(kind).map(drop)
    }
}

/// There is no grant if the code or refresh token was already used, which has revoked its grant.
impl CommandReply for Option<Granted> {
    fn into_kind(self) -> reply::Kind {
        match self {
            Some(granted) => reply::Kind::Granted(granted),
            None => reply::Kind::GrantEnded(GrantEnded {}),
        }
    }

    fn from_kind(kind: reply::Kind) -> Option<Self> {
        match kind {
            reply::Kind::Granted(granted) => Some(Some(granted)),
            reply::Kind::GrantEnded(_) => Some(None),
            _ => None,
        }
    }
}
