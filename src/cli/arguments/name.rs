//! The name of the object that a command is about. People also give it as a flag.

use clap::Args;

// Not a doc comment: clap would print it as the description of the commands. A conflict lifts a requirement.
#[derive(Debug, Args)]
pub(crate) struct Name {
    /// Its name.
    #[arg(id = "name", value_name = "NAME", required = true)]
    positional: Option<String>,
    #[arg(
        id = "name_flag",
        long = "name",
        value_name = "NAME",
        hide = true,
        conflicts_with = "name"
    )]
    flag: Option<String>,
}

impl Name {
    pub(crate) fn get(&self) -> &str {
        self.positional.as_deref().or(self.flag.as_deref()).unwrap_or_default()
    }
}

#[derive(Debug, Args)]
pub(crate) struct ClusterId {
    /// ID of the cluster.
    #[arg(id = "id", value_name = "ID", required = true)]
    positional: Option<String>,
    #[arg(
        id = "id_flag",
        long = "cluster",
        alias = "id",
        value_name = "ID",
        hide = true,
        conflicts_with = "id"
    )]
    flag: Option<String>,
}

impl ClusterId {
    pub(crate) fn get(&self) -> &str {
        self.positional.as_deref().or(self.flag.as_deref()).unwrap_or_default()
    }
}

#[derive(Debug, Args)]
pub(crate) struct UserArgument {
    /// Address, earlier address or login name of the user, in any case and with or without `user:`, or
    /// `user:CONNECTOR:ID` of an account.
    #[arg(id = "user", value_name = "USER", required = true)]
    positional: Option<String>,
    #[arg(
        id = "user_flag",
        long = "user",
        alias = "email",
        value_name = "USER",
        hide = true,
        conflicts_with = "user"
    )]
    flag: Option<String>,
}

impl UserArgument {
    pub(crate) fn get(&self) -> &str {
        self.positional.as_deref().or(self.flag.as_deref()).unwrap_or_default()
    }

    /// For the name under which the server knows the user.
    pub(crate) fn set(&mut self, name: String) {
        self.positional = Some(name);
    }
}
