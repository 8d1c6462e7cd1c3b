//! After a restore, agents must go from their own policies straight to the final ones. So they adopt
//! Muster's policies in a step of its own, which a repetition of an interrupted command makes up for.

use muster_proto::v1::{
    ConfirmPoliciesRequest, ListPoliciesRequest, RemovePolicyRequest, SetPolicyRequest,
};

use super::kinds::{Kind as _, Policy, read_failure};
use super::plan::{Action, Change, FieldChange, Plan};
use super::request::{Request, attributes};
use crate::client::connect::Server;
use crate::output::Failure;

pub(super) async fn add_confirmation(server: &Server, plan: &mut Plan) -> Result<(), Failure> {
    let Plan { preparation, changes, .. } = plan;
    let request = ListPoliciesRequest { definitions_only: true, ..ListPoliciesRequest::default() };
    let listed = server.call(server.management().list_policies(request)).await;
    let listed = listed.map_err(|status| read_failure::<Policy>(server, &status))?;

    let is_policy = |change: &Change| change.kind == Policy::NOUN;
    let needs_confirmation =
        listed.has_deferred_changes || (listed.unconfirmed && changes.iter().any(is_policy));
    if !needs_confirmation {
        return Ok(());
    }

    let all_changes = preparation.iter_mut().chain(changes.iter_mut());
    for request in all_changes.flat_map(|change| &mut change.requests) {
        if let Request::SetPolicy(SetPolicyRequest { keep_newer, .. })
        | Request::RemovePolicy(RemovePolicyRequest { keep_newer, .. }) = request
        {
            *keep_newer = true;
        }
    }

    // The confirmation follows the last change of a policy or a cluster.
    let last = changes.iter().rposition(|change| is_policy(change) || attributes(change).is_some());
    changes.insert(last.map_or(0, |last| last + 1), confirmation());
    Ok(())
}

fn confirmation() -> Change {
    let field = FieldChange { field: "confirmed".to_owned(), from: false.into(), to: true.into() };
    Change {
        kind: "restored",
        name: "policies".to_owned(),
        action: Action::Update,
        fields: vec![field],
        ..Change::new(Request::ConfirmPolicies(ConfirmPoliciesRequest {}))
    }
}
