//! `muster user …`: the people who have logged in at the built-in provider.

mod checklist;
pub(crate) mod description;
mod format;
pub(crate) mod locks;
mod release;
mod reset_totp;
pub(crate) mod sessions;

use clap::{Args, Subcommand};
use muster_proto::v1::{
    DescribeUserRequest, ListAccessRequest, ListUsersRequest, ListUsersResponse,
};
use serde::Serialize;
use tonic::{Code, Status};

use self::description::Description;
use self::locks::LockCommand;
use self::sessions::Session;
use crate::arguments::listing::{ListOptions, Listing};
use crate::arguments::literal;
use crate::arguments::user::UserArgument;
use crate::client::connect::{Invocation, Server};
use crate::client::remote::Remote;
use crate::cluster::fleet_failure;
use crate::format::table::or_dash;
use crate::output::Failure;
use crate::user::format::AccountJson;

/// Show what users can access, and lock those who leave.
#[derive(Debug, Subcommand)]
pub(crate) enum User {
    /// List the accounts that have logged in.
    List(List),
    /// Print a person's accounts, addresses, groups, sessions, lock and roles.
    Describe(Describe),
    /// Finish an offboarding: take all roles from an address, and free it for its next owner.
    ///
    /// The roles end at Muster, in policies and in every managed cluster. The previous owner stays locked. The
    /// exit code is 7 if the change is stored, but a cluster has not carried it out yet, or has no agent.
    Release(release::Release),
    /// Let a user who has lost their device enroll again for one-time codes, and end their sessions.
    ResetTotp(reset_totp::ResetTotp),
    #[command(flatten)]
    Locks(LockCommand),
    #[command(subcommand)]
    Session(Session),
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only accounts with this part of an address or name.
    #[arg(value_parser = literal::text)]
    text: Option<String>,
    /// Only the accounts of this connector.
    #[arg(long, value_name = "ID", value_parser = literal::one_name)]
    connector: Option<String>,
    #[command(flatten)]
    remote: ListOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Describe {
    #[command(flatten)]
    user: UserArgument,
    #[command(flatten)]
    remote: Remote,
}

pub(crate) async fn run(command: User, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        User::List(command) => command.run(invocation).await,
        User::Describe(command) => command.run(invocation).await,
        User::Release(command) => Box::pin(command.run(invocation)).await,
        User::ResetTotp(command) => command.run(invocation).await,
        User::Locks(command) => Box::pin(command.run(invocation)).await,
        User::Session(command) => command.run(invocation).await,
    }
}

/// All pages, ordered by address.
pub(crate) async fn all_accounts(
    server: &Server,
    mut request: ListUsersRequest,
) -> Result<ListUsersResponse, Status> {
    let mut accounts = Vec::new();
    loop {
        let page = server.call(server.management().list_users(request.clone())).await?;
        accounts.extend(page.accounts);
        if page.next_page_token.is_empty() {
            accounts.sort_by_cached_key(|account| account.address.to_lowercase());
            return Ok(ListUsersResponse { accounts, ..page });
        }
        request.page_token = page.next_page_token;
    }
}

#[derive(Serialize)]
struct AccountsJson<'a> {
    accounts: Vec<AccountJson<'a>>,
}

impl List {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let request = ListUsersRequest {
            connector: self.connector.unwrap_or_default(),
            text: self.text.unwrap_or_default(),
            page_token: String::new(),
        };
        let found = all_accounts(&server, request).await;
        let found =
            found.map_err(|status| fleet_failure(&server, "cannot list the users of", &status))?;

        let addresses = found.accounts.iter().map(|account| or_dash(&account.address)).collect();
        let text = format::accounts_table(&found.accounts, found.time.as_ref());
        let accounts: Vec<_> = found.accounts.iter().map(format::account_json).collect();
        self.remote.print(Listing::of_table(addresses, text, AccountsJson { accounts }))
    }
}

impl Describe {
    async fn run(self, invocation: &Invocation) -> Result<(), Failure> {
        let server = self.remote.connect(invocation).await?;
        let request = DescribeUserRequest { user: self.user.get().to_owned() };
        let user = match server.call(server.management().describe_user(request)).await {
            Ok(user) => user,
            Err(status) => return Err(Describe::failure(&server, &status)),
        };

        let request = ListAccessRequest {
            principals: vec![self.user.get().to_owned()],
            ..Default::default()
        };
        let Description { text, reported } =
            Description::fetch(&server, Some(&user), &user.access, request).await;
        self.remote.output.print(|| text, || reported.added_to(format::description_json(&user)))
    }

    fn failure(server: &Server, status: &Status) -> Failure {
        let failure = fleet_failure(server, "cannot find the user at", status);
        if status.code() != Code::NotFound {
            return failure;
        }

        failure.hint("muster user list").hint(
            "if the first login fails, an idpAdmin runs muster connector check ID, for LDAP with --user NAME",
        )
    }
}
