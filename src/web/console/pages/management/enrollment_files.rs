//! The form that gives the files of `muster cluster enroll`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_base::secrets::entropy;
use muster_proto::v1::{CreateEnrollmentTokenRequest, EnrollmentToken};
use muster_views::enrollment::{ClusterSetup, ClusterUrl, Kubernetes, Platform, folder_of};
use tonic::Status;

use super::enrollment::PATH;
use super::enrollment_tokens::{SENT_AGAIN, is_sent_again, show_once};
use super::{Button, Instructions, Page, Style, api};
use crate::console::Outcome;
use crate::console::command::{Command, muster};
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::inputs::clusters::KnownClusters;
use crate::console::pages::cluster_actions::parse_labels;
use crate::console::request_context::RequestContext;
use crate::console::text::Tone;

const LOGINS: [(&str, &str); 2] =
    [("keep", "Stop if it uses another identity provider"), ("replace", "Replace it")];

const AUTHORITIES: [(&str, &str); 2] =
    [("served", "The replicas serve it"), ("public", "A proxy serves one from a public CA")];

pub(in crate::console) async fn create(context: &RequestContext) -> Outcome {
    let mut failure = Status::ok("");
    if context.is_post() {
        if is_sent_again(context) {
            return Ok(context.done(PATH, SENT_AGAIN));
        }
        match files_page(context).await {
            Ok(page) => return Ok(show_once(context, &page)),
            Err(status) => failure = status,
        }
    }

    let known = KnownClusters::fetch(context).await;
    Form::new(context, "Enroll a cluster", muster("cluster enroll ID --url URL"), PATH)
        .effect(
            "You get the Helm values for the agent and for Pachyderm, with a reusable enrollment token. For a \
             cluster without Kubernetes, or a pachd with its own certificate, use the command.",
        )
        .field(Field::new("id", "Cluster ID", "").hint("The name that the cluster has in Muster.").required())
        .field(Field::new("url", "URL", "").hint("Where users reach it, such as https://payroll.example.").required())
        .field(Field::new("namespace", "Namespace of Pachyderm", "").hint("Default: that of your kubectl context."))
        .field(Field::new("release", "Helm release of Pachyderm", "pachyderm"))
        .field(Field::new("region", "Region", "").suggest(known.regions()))
        .field(Field::new("tier", "Tier", "").suggest(known.tiers()))
        .field(Field::new("labels", "Labels", "").hint("Such as team=data,env=test.").suggest(known.labels()))
        .field(Field::new("login", "Present login of the cluster", "keep").options(&LOGINS))
        .field(Field::new("ca", "Muster's certificate", "served").options(&AUTHORITIES))
        .field(Field::hidden("form-id", &entropy::uuid()))
        .run("Create the files", async { Err(failure) })
        .await
}

async fn files_page(context: &RequestContext) -> Result<Page<'_>, Status> {
    let text = |name| context.get(name).trim();
    let id = text("id");
    let url: ClusterUrl = text("url")
        .parse()
        .map_err(|reason| Status::invalid_argument(format!("the URL {reason}")))?;
    let token = EnrollmentToken {
        cluster: id.to_owned(),
        reusable: true,
        region: text("region").to_owned(),
        tier: text("tier").to_owned(),
        labels: parse_labels(text("labels"))?,
        ..EnrollmentToken::default()
    };
    let request = CreateEnrollmentTokenRequest { token: Some(token), ttl: None };
    let created = api(context).create_enrollment_token(request).await?.into_inner();

    let has_address = !created.shared_address.is_empty();
    let setup = ClusterSetup {
        id,
        url: &url,
        created: &created,
        server: &created.shared_address,
        ca_cert: if text("ca") == "public" { "" } else { &created.ca_cert },
        root_token: "",
        redirect: "",
        replace_login: text("login") == "replace",
        platform: Platform::Kubernetes(Kubernetes {
            image: &created.agent_image,
            namespace: text("namespace"),
            release: text("release"),
            ..Kubernetes::default()
        }),
    };

    let folder = folder_of(id);
    let mut steps = vec![(
        format!("Save these files in a new directory `{folder}`, which only you can read."),
        String::new(),
    )];
    if !has_address {
        let step = "Muster has no shared port, so set `server.address` and any `server.caCert` in `agent.yaml`.";
        steps.push((step.to_owned(), String::new()));
    }
    steps.extend(setup.remarks().into_iter().map(|remark| (remark, String::new())));
    steps.push(("Apply them:".to_owned(), setup.commands(&folder).join("\n")));
    steps.extend(setup.last_step().map(|step| (step, String::new())));
    let downloads =
        setup.files().into_iter().map(|file| (file.name, STANDARD.encode(file.text))).collect();

    let mut page =
        Page::new(context.frame(&format!("Files for {id}"), Command::default()).without_updates());
    page.buttons.push(Button { text: "Done", url: PATH.to_owned(), style: Style::Plain });
    page.banner(Tone::Warn, "Save the files now. Their token is not shown again.".to_owned());
    page.instructions = Some(Instructions { title: "Enroll the cluster", downloads, steps });
    Ok(page)
}
