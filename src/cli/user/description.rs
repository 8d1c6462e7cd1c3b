//! All that Muster knows about one principal, for `user describe` and `access describe PRINCIPAL`.

use muster_proto::v1::{DescribeUserResponse, GetAccessResponse, ListAccessRequest};

use super::format::person_text;
use crate::access::access_text;
use crate::access::review::ReportedRoles;
use crate::client::connect::Server;

pub(crate) struct Description {
    pub(crate) text: String,
    pub(crate) reported: ReportedRoles,
}

impl Description {
    /// `person` is none for a group or a robot, and for a caller who may not see accounts. `access` has the
    /// policies for each address, and `request` selects rows of the access review.
    pub(crate) async fn fetch(
        server: &Server,
        person: Option<&DescribeUserResponse>,
        access: &[GetAccessResponse],
        mut request: ListAccessRequest,
    ) -> Description {
        request.principals.extend(access.iter().map(|it| it.principal.clone()));
        let reported = ReportedRoles::matching(server, request).await;

        let mut parts = Vec::from_iter(person.map(person_text));
        parts.extend(access.iter().map(access_text));
        parts.push(reported.text());
        Description { text: parts.join("\n"), reported }
    }
}
