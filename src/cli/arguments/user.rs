//! The user that a command is about.

use clap::Args;

// Not a doc comment: clap would print it as the description of the commands.
#[derive(Debug, Args)]
pub(crate) struct UserArgument {
    /// Address, earlier address or login name of the user, in any case and with or without `user:`, or
    /// `user:CONNECTOR:ID` of an account.
    user: String,
}

impl UserArgument {
    pub(crate) fn get(&self) -> &str {
        &self.user
    }

    /// For the name under which the server knows the user.
    pub(crate) fn set(&mut self, name: String) {
        self.user = name;
    }
}
