//! Texts about the management of one cluster.

use muster_proto::v1::PolicyDrift;
use muster_views::cluster::Cluster;
use muster_views::management::{drift_name, failed_conditions, management_fields};
use prost_types::Timestamp;

use crate::format::relative_time::ago;
use crate::format::table::{Table, or_dash};

pub(super) fn is_rotating(cluster: &Cluster) -> bool {
    cluster.management.as_ref().is_some_and(|it| it.rotation_requested_at.is_some())
}

/// For `cluster describe`.
pub(super) fn lines(cluster: &Cluster, now: Option<&Timestamp>) -> Vec<(&'static str, String)> {
    let Some(it) = &cluster.management else { return vec![("managed", "no".to_owned())] };
    let fields = management_fields(it, |time| ago(time.as_ref(), now));
    let failures = failed_conditions(it).flat_map(|failed| {
        [("unprotected", or_dash(&failed.detail)), ("remedy", or_dash(&failed.remedy))]
    });
    fields.into_iter().map(|(name, value)| (name, or_dash(&value))).chain(failures).collect()
}

pub(super) fn drift_table<'a>(
    cluster: &'a Cluster,
    now: Option<&Timestamp>,
) -> Table<&'a PolicyDrift> {
    Table::of(cluster.management.iter().flat_map(|management| &management.drift))
        .column("DRIFT", drift_name)
        .column("POLICY", |it| &it.policy)
        .column("PROJECT", |it| &it.project)
        .column("PRINCIPAL", |it| &it.principal)
        .column("ROLE", |it| &it.role)
        .column("SINCE", |it| ago(it.since.as_ref(), now))
        .column("DETAIL", |it| &it.detail)
}
