//! The users and groups that forms suggest.

use std::collections::BTreeSet;

use muster_proto::v1::management_client::ManagementClient;
use muster_proto::v1::{ListUsersRequest, UserAccount};
use muster_state::auth::principal::GROUP_PREFIX;
use muster_state::auth::user_name::UserName;
use muster_state::rpcs;

use crate::console::field::Field;
use crate::console::request_context::RequestContext;

/// The first page of accounts. A form also works without suggestions, so a failure is ignored.
async fn accounts(context: &RequestContext) -> Vec<UserAccount> {
    if !context.may(rpcs::MANAGEMENT_LIST_USERS) {
        return Vec::new();
    }
    let listed =
        ManagementClient::new(context.channel()).list_users(ListUsersRequest::default()).await;
    let mut accounts = listed.map_or_default(|it| it.into_inner().accounts);
    accounts.retain(|account| !account.address.is_empty() && account.lock.is_empty());
    accounts
}

pub(in crate::console) async fn known_addresses(context: &RequestContext) -> BTreeSet<String> {
    accounts(context).await.into_iter().map(|account| account.address).collect()
}

pub(in crate::console) async fn known_principals(context: &RequestContext) -> BTreeSet<String> {
    let mut principals = BTreeSet::new();
    for account in accounts(context).await {
        principals.insert(UserName::of_address(&account.address).into_principal());
        for group in &account.groups {
            principals.insert(format!("{GROUP_PREFIX}{}", group.trim_start_matches(GROUP_PREFIX)));
        }
    }
    principals
}

/// Lets the user insist on a name that the server takes for a mistake.
pub(in crate::console) fn force_field(context: &RequestContext) -> Field {
    Field::new("force", "If a name looks like a mistake (--force)", context.get("force"))
        .options(&[("", "Refuse it"), ("yes", "Force the change")])
}

pub(in crate::console) fn is_forced(context: &RequestContext) -> bool {
    context.get("force") == "yes"
}
