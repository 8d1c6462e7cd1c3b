//! Enrollment tokens: their list, their creation and their revocation.

use actix_web::HttpResponse;
use muster_base::secrets::entropy;
use muster_proto::v1::{
    CreateEnrollmentTokenRequest, CreateEnrollmentTokenResponse, EnrollmentToken,
    ListEnrollmentTokensRequest, RevokeEnrollmentTokenRequest,
};
use muster_state::rpcs;
use muster_views::enrollment::uses_text;
use muster_views::management::attributes_text;
use tonic::Status;

use super::Style;
use super::enrollment::PATH;
use super::{Button, Instructions, Page, api, facts};
use crate::console::Outcome;
use crate::console::command::{Command, muster};
use crate::console::cookies::Cookie;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::inputs::clusters::KnownClusters;
use crate::console::pages::cluster_actions::parse_labels;
use crate::console::pages::section::{Cell, Section, column, optional};
use crate::console::request_context::{RequestContext, url};
use crate::console::text::{Time, Tone};

const REUSABLE: &str = "reusable";

const LIFETIMES: [(&str, &str); 5] = [
    ("900", "15 minutes"),
    ("3600", "1 hour"),
    ("86400", "1 day"),
    ("604800", "7 days"),
    (REUSABLE, "10 years, reusable for one cluster"),
];

fn name(token: &EnrollmentToken) -> String {
    let EnrollmentToken { id, description, .. } = token;
    if description.is_empty() { id.clone() } else { format!("{description} ({id})") }
}

fn scope(token: &EnrollmentToken) -> &str {
    if token.cluster.is_empty() { "Any new cluster" } else { &token.cluster }
}

fn attributes(token: &EnrollmentToken) -> String {
    attributes_text(&token.region, &token.tier, &token.labels)
}

pub(super) async fn section(context: &RequestContext) -> Result<Section, Status> {
    let found = api(context).list_enrollment_tokens(ListEnrollmentTokensRequest {}).await?;
    let mut section = Section {
        title: "Enrollment tokens",
        columns: vec![
            column("Token"),
            column("Used"),
            optional("Expires"),
            column("For"),
            optional("Attributes"),
        ],
        empty:
            "With an enrollment token, the owner of a cluster can enroll it without any role at \
             Muster. No token exists yet. An administrator can create one:"
                .to_owned(),
        first_step: "muster cluster enrollment-token create",
        ..Section::default()
    };
    if context.may(rpcs::MANAGEMENT_REVOKE_ENROLLMENT_TOKEN) {
        section.columns.push(column("Action"));
    }

    let tokens = found.into_inner().tokens.into_iter().map(|token| (name(&token), token));
    Ok(section.paged(context, "after", tokens, |_, token| {
        vec![
            Cell::Text(uses_text(&token)),
            Cell::Time(context.relative(token.expires_at)),
            Cell::text(scope(&token)),
            Cell::text(&attributes(&token)),
            Cell::Action("Revoke", url("/console/enrollment/revoke", &[("id", &token.id)])),
        ]
    }))
}

pub(super) const SENT_AGAIN: &str = "This form has created its token already. If you have not saved that token, revoke it and create another one.";

/// Whether the browser repeats a form whose response [`show_once`] has made, as after a reload.
pub(super) fn is_sent_again(context: &RequestContext) -> bool {
    let form_id = context.get("form-id");
    !form_id.is_empty() && context.cookies().get(Cookie::SentForm) == form_id
}

pub(super) fn show_once(context: &RequestContext, page: &Page<'_>) -> HttpResponse {
    let mut response = context.show(page);
    context.cookies().set(&mut response, Cookie::SentForm, context.get("form-id"));
    response
}

/// The response to the form has the token, so that it is in no address and no cookie.
pub(in crate::console) async fn create(context: &RequestContext) -> Outcome {
    let mut failure = Status::ok("");
    if context.is_post() {
        if is_sent_again(context) {
            return Ok(context.done(PATH, SENT_AGAIN));
        }
        match send(context).await {
            Ok(created) => return Ok(show_once(context, &created_page(context, created))),
            Err(status) => failure = status,
        }
    }

    let known = KnownClusters::fetch(context).await;
    let cluster = Field::new("cluster", "Cluster ID", "").hint(
        "The ID may be that of a registered cluster. Leave the field empty to allow any ID that \
         is not registered.",
    );
    Form::new(
        context,
        "Create an enrollment token",
        muster("cluster enrollment-token create"),
        PATH,
    )
    .effect(
        "The holder of the token can enroll clusters, and nothing else. These clusters get the \
         attributes below, and the policies that select them.",
    )
    .field(Field::new("description", "Description", "").hint("For other administrators; optional."))
    .field(Field::new("seconds", "Lifetime", "3600").options(&LIFETIMES))
    .field(Field::new("uses", "Number of clusters", "1").hint("At most 1000.").required())
    .field(cluster)
    .field(Field::hidden("form-id", &entropy::uuid()))
    .field(Field::new("region", "Region", "").suggest(known.regions()))
    .field(Field::new("tier", "Tier", "").suggest(known.tiers()))
    .field(
        Field::new("labels", "Labels", "")
            .hint("Such as team=data,env=test.")
            .suggest(known.labels()),
    )
    .run("Create the token", async { Err(failure) })
    .await
}

async fn send(context: &RequestContext) -> Result<CreateEnrollmentTokenResponse, Status> {
    let text = |name| context.get(name).trim().to_owned();
    let reusable = text("seconds") == REUSABLE;
    let mut ttl = None;
    if !reusable {
        let seconds =
            text("seconds").parse().map_err(|_| Status::invalid_argument("choose a lifetime"))?;
        ttl = Some(prost_types::Duration { seconds, nanos: 0 });
    }

    let max_uses = text("uses").parse().ok().filter(|uses| *uses > 0);
    let token = EnrollmentToken {
        description: text("description"),
        cluster: text("cluster"),
        region: text("region"),
        tier: text("tier"),
        reusable,
        labels: parse_labels(context.get("labels"))?,
        max_uses: max_uses
            .ok_or_else(|| Status::invalid_argument("the number of clusters must be 1 to 1000"))?,
        ..EnrollmentToken::default()
    };
    let request = CreateEnrollmentTokenRequest { token: Some(token), ttl };
    Ok(api(context).create_enrollment_token(request).await?.into_inner())
}

fn created_page(context: &RequestContext, created: CreateEnrollmentTokenResponse) -> Page<'_> {
    let token = created.token.unwrap_or_default();
    let title = format!("Enrollment token {}", token.id);
    let mut page = Page::new(context.frame(&title, Command::default()).without_updates());
    page.buttons.push(Button { text: "Done", url: PATH.to_owned(), style: Style::Plain });
    page.banner(Tone::Warn, "Copy the token now. It is not shown again.".to_owned());
    page.facts = facts([
        ("for", scope(&token).to_owned()),
        ("used", uses_text(&token)),
        ("expires", Time::exact(token.expires_at).text().to_owned()),
        ("attributes", attributes(&token)),
    ]);

    let steps =
        vec![("Give it to the agent as its `enrollment-token`:".to_owned(), created.secret)];
    page.instructions = Some(Instructions { title: "The token", downloads: Vec::new(), steps });
    page
}

pub(in crate::console) async fn revoke(context: &RequestContext) -> Outcome {
    let id = context.get("id");
    if id.is_empty() {
        return Err(Status::invalid_argument("the URL does not specify a token"));
    }
    let found = api(context).list_enrollment_tokens(ListEnrollmentTokensRequest {}).await?;
    let token = found.into_inner().tokens.into_iter().find(|token| token.id == id);
    let token =
        token.ok_or_else(|| Status::not_found("this token has expired, or is revoked already"))?;

    let command = muster("cluster enrollment-token revoke").argument(id);
    Form::new(context, &format!("Revoke the enrollment token {}", name(&token)), command, PATH)
        .effect(format!("For: {}. Used: {}.", scope(&token), uses_text(&token)))
        .effect(
            "The token stops working immediately. The clusters that it has enrolled stay enrolled.",
        )
        .destructive()
        .run("Revoke the token", async {
            let request = RevokeEnrollmentTokenRequest { id: id.to_owned() };
            let revoked = api(context).revoke_enrollment_token(request).await;
            revoked.map(|_| format!("The enrollment token {id} is revoked."))
        })
        .await
}
