//! How to enroll a cluster, and the clusters that lack an agent or the current license.

use muster_proto::v1::{GetLicenseDeliveryRequest, ListOrder, ListRequest};
use muster_state::rpcs;
use muster_views::cluster::Cluster;
use tonic::Status;

use super::Style;
use super::{Instructions, Page, api, cluster_row, enrollment_tokens, listed, total};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::pages::section::{Cell, Filter, Section, column, page_size};
use crate::console::request_context::RequestContext;
use crate::console::text::{count_of, number};

pub(super) const PATH: &str = "/console/enrollment";

const FILTERS: &[Filter] = &[Filter { name: "text", label: "Token", example: "Description or ID" }];

/// The API has no filter for clusters without an agent, so the page reads the list, up to this limit.
const SEARCHED_PAGES_MAX: u32 = 10;
const SEARCHED_PAGE_SIZE: u32 = 1000;

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let frame =
        context.frame("Enrollment", muster("cluster enrollment-token list")).without_updates();
    let mut page = Page { filters: FILTERS, ..Page::new(frame) };
    let creation = rpcs::MANAGEMENT_CREATE_ENROLLMENT_TOKEN;
    page.offer(creation, Style::Primary, "Enroll a cluster", "/console/enrollment/cluster");
    page.offer(creation, Style::Plain, "Create a token", "/console/enrollment/token");
    let step = "The button and this command both give you the files for a cluster, and the commands that apply \
                them. ID is the name that the cluster gets in Muster, and URL is where users reach it:";
    page.instructions = Some(Instructions {
        title: "Enroll a cluster",
        downloads: Vec::new(),
        steps: vec![(step.to_owned(), muster("cluster enroll ID --url URL").to_string())],
    });
    let (tokens, unmanaged, licenses) = futures::try_join!(
        enrollment_tokens::section(context),
        unmanaged(context),
        licenses(context)
    )?;
    page.sections = vec![tokens, unmanaged, licenses];
    Ok(context.show(&page))
}

async fn unmanaged(context: &RequestContext) -> Result<Section, Status> {
    let mut request = ListRequest {
        page_size: SEARCHED_PAGE_SIZE,
        order: ListOrder::Severity.into(),
        critical_first: true,
        ..ListRequest::default()
    };
    let mut rows = Vec::new();
    for _ in 0..SEARCHED_PAGES_MAX {
        let list = context.fleet().list(request.clone()).await?.into_inner();
        let clusters = Cluster::all(list.clusters)
            .into_iter()
            .filter(|cluster| !cluster.enterprise_server && !cluster.managed);
        rows.extend(clusters.map(|cluster| {
            let step = if cluster.management.is_some() { "Install its agent" } else { "Enroll it" };
            cluster_row(&cluster.id, Cell::text(step))
        }));
        request.page_token = list.next_page_token;
        if request.page_token.is_empty() || rows.len() > page_size() {
            break;
        }
    }

    let mut section = Section {
        title: "Clusters that are not managed",
        columns: vec![column("Cluster"), column("Next step"), column("Action")],
        empty: "No cluster lacks an agent.".to_owned(),
        summary: count_of(&rows, "cluster"),
        ..Section::default()
    };
    if !request.page_token.is_empty() || rows.len() > page_size() {
        let command = "muster cluster list --managed=false";
        let searched = number((SEARCHED_PAGES_MAX * SEARCHED_PAGE_SIZE).into());
        section.empty = format!("The first {searched} clusters are managed. Check all of them:");
        section.first_step = command;
        section.summary = format!("Only the first clusters are shown. To list all, run: {command}");
        rows.truncate(page_size());
    }
    Ok(Section { rows, ..section })
}

async fn licenses(context: &RequestContext) -> Result<Section, Status> {
    let found = api(context).get_license_delivery(GetLicenseDeliveryRequest {}).await?.into_inner();
    let rows = found.pending.iter().flat_map(|sample| &sample.clusters).map(|cluster| {
        let when =
            if cluster.managed { "When its agent reaches it" } else { "With its next heartbeat" };
        cluster_row(&cluster.id, Cell::text(when))
    });
    let rows: Vec<_> = rows.collect();
    Ok(Section {
        title: "Clusters without the current license",
        columns: vec![column("Cluster"), column("Gets it"), column("Action")],
        summary: listed(rows.len(), total(found.pending.as_ref())),
        rows,
        empty: "No cluster is waiting for a new license.".to_owned(),
        ..Section::default()
    })
}
