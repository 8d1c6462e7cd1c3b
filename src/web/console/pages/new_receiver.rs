//! The form that adds a receiver.

use askama::Template;
use muster_proto::v1::notification_client::NotificationClient;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    NotificationReceiver, NotificationReceiverKind as Kind, ReceiverCredentials, SetReceiverRequest,
};
use tonic::Status;

use super::Tab;
use super::notifications::{PATH, kind_name};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::frame::Frame;
use crate::console::inputs::clusters::{KnownLabels, entered_selector};
use crate::console::request_context::{RequestContext, url};

/// Each with its name in commands and URLs. The first one is the default.
const KINDS: [(&str, Kind); 7] = [
    ("webhook", Kind::Webhook),
    ("slack", Kind::Slack),
    ("teams", Kind::Teams),
    ("pagerduty", Kind::Pagerduty),
    ("email", Kind::Email),
    ("alertmanager", Kind::Alertmanager),
    ("watchdog", Kind::Watchdog),
];
const SEVERITIES: [(&str, &str); 3] = [
    ("info", "All incidents"),
    ("warning", "Warnings and critical incidents"),
    ("critical", "Only critical incidents"),
];

/// The response to the form has the secret, so that it is in no URL and no cookie.
#[derive(Template)]
#[template(path = "console/webhook_secret.html")]
struct WebhookSecret<'a> {
    frame: Frame<'a>,
    secret: String,
    test_url: String,
}

pub(in crate::console) async fn create(context: &RequestContext) -> Outcome {
    let found = KINDS.into_iter().find(|(word, _)| ["", word].contains(&context.get("kind")));
    let (word, kind) =
        found.ok_or_else(|| Status::not_found("there is no such kind of receiver"))?;
    let name = context.get("name").trim();
    let request = entered(context, kind);

    let mut form = form(context, word, kind).await;
    if context.is_post() {
        form = form.planned(Ok(Step::SetReceiver(request.clone())));
    }
    let mut secret = String::new();
    let response = form
        .run("Add the receiver", async {
            secret =
                NotificationClient::new(context.channel()).set(request).await?.into_inner().secret;
            Ok(format!("{name} is added. Choose Test to send it a sample."))
        })
        .await;
    if secret.is_empty() {
        return response;
    }

    let frame = context.frame(&format!("{name} is added"), muster("receiver test").argument(name));
    let test_url = url("/console/notifications/test", &[("name", name)]);
    Ok(context.show(&WebhookSecret { frame: frame.without_updates(), secret, test_url }))
}

async fn form<'a>(context: &'a RequestContext, word: &str, kind: Kind) -> Form<'a> {
    let tabs = KINDS.map(|(word, other)| Tab {
        name: kind_name(other),
        url: url(context.request.path(), &[("kind", word)]),
        count: String::new(),
        is_current: other == kind,
    });
    let arguments = match word {
        "pagerduty" => "--routing-key-file FILE",
        "email" => "URL --from ADDRESS --to ADDRESS",
        _ => "URL",
    };
    let command = muster(&format!("receiver create {word} NAME {arguments}"));
    let form = Form::new(context, "Add a receiver", command, PATH)
        .with_tabs(tabs.into())
        .effect(
            "Credentials and the path of a URL are stored encrypted, and are never shown again.",
        )
        .field(Field::new("name", "Name", "").hint("Such as on-call.").required())
        .fields(destination_fields(kind));

    if kind == Kind::Watchdog {
        return form.effect(
            "Muster calls a watchdog every minute, so that it can alert you when Muster is down.",
        );
    }
    form.effect(
        "If you select no labels, the receiver gets the incidents of all clusters and of Muster \
         itself.",
    )
    .field(Field::new("severity", "Severity", "info").options(&SEVERITIES))
    .fields(KnownLabels::fetch(context).await.selector_fields(""))
}

fn destination_fields(kind: Kind) -> Vec<Field> {
    let url = |hint| Field::new("url", "URL", "").hint(hint).required();
    let token = Field::new("token", "Bearer token", "").hint("Optional.").secret();
    match kind {
        Kind::Slack => vec![url("The incoming webhook of the channel.")],
        Kind::Teams => vec![url("The webhook of a workflow that posts to the channel.")],
        Kind::Pagerduty => vec![
            Field::new("routing-key", "Routing key", "")
                .hint("From an integration with the Events API v2.")
                .secret()
                .required(),
            Field::new("url", "URL", "").hint("Only for another endpoint, such as that of the EU."),
        ],
        Kind::Email => vec![
            url("The mail server: smtp://HOST:587 with STARTTLS, or smtps://HOST:465."),
            Field::new("from", "Sender", "").required(),
            Field::new("to", "Recipients", "").hint("Separate addresses with commas.").required(),
            Field::new("username", "Login at the mail server", "").hint("Optional."),
            Field::new("password", "Password", "").secret(),
        ],
        Kind::Alertmanager => {
            vec![
                url("One line for each replica, such as http://alerts.example:9093.").multiline(),
                token,
            ]
        }
        Kind::Webhook | Kind::Watchdog | Kind::Unspecified => {
            vec![url("Such as https://hooks.example/muster."), token]
        }
    }
}

fn entered(context: &RequestContext, kind: Kind) -> SetReceiverRequest {
    let text = |name| context.get(name).trim().to_owned();
    let words = |list: &str| list.split_whitespace().map(str::to_owned).collect();
    let receiver = NotificationReceiver {
        name: text("name"),
        kind: kind.into(),
        urls: words(context.get("url")),
        min_severity: text("severity"),
        selector: entered_selector(context),
        email_from: text("from"),
        email_to: words(&context.get("to").replace([',', ';'], " ")),
        ..NotificationReceiver::default()
    };
    let credentials = ReceiverCredentials {
        username: text("username"),
        // Spaces may be part of a password.
        password: context.get("password").to_owned(),
        token: text("token"),
        routing_key: text("routing-key"),
        headers: Vec::new(),
    };
    SetReceiverRequest {
        if_version: String::new(),
        receiver: Some(receiver),
        credentials: Some(credentials),
        ..Default::default()
    }
}
