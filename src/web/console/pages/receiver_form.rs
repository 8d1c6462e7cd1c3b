//! The forms that add and edit a receiver.

use askama::Template;
use muster_proto::v1::notification_client::NotificationClient;
use muster_proto::v1::plan_step::Request as Step;
use muster_proto::v1::{
    NotificationReceiver, NotificationReceiverKind as Kind, ReceiverCredentials, SetReceiverRequest,
};
use tonic::Status;

use super::Tab;
use super::notifications::{PATH, find, kind_name};
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::field::Field;
use crate::console::form::Form;
use crate::console::frame::Frame;
use crate::console::inputs::clusters::{KnownClusters, emptied_choice, entered_selector};
use crate::console::problem::present;
use crate::console::request_context::{RequestContext, url};
use crate::console::text::count;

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
    let blank = NotificationReceiver {
        name: name.to_owned(),
        kind: kind.into(),
        min_severity: "info".to_owned(),
        ..NotificationReceiver::default()
    };
    let mut form = add_form(context, word, kind).fields(fields(context, &blank).await);
    let request = entered(context, blank);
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

pub(in crate::console) async fn edit(context: &RequestContext) -> Outcome {
    let name = context.get("name");
    let mut client = NotificationClient::new(context.channel());
    let status = find(context).await?;
    let stored = present(status.receiver)?;

    let when = if stored.paused { " after its pause" } else { "" };
    let objection = emptied_choice(context).await;
    let command = muster("receiver update").argument(name);
    let mut form = Form::new(context, &format!("Edit {name}"), command, PATH)
        .effect(
            "Credentials stay unless you enter new ones, and so does the part of a URL that is shown \
             as (secret). If you change the server, enter both again.",
        )
        .objection(objection)
.field(Field::hidden("version", &status.version))
.fields(fields(context, &stored).await)
.fields(removal_field(&status.credentials));

    let if_version = context.get("version").to_owned();
    let reset_credentials = !context.checked("reset").is_empty();
    let request = SetReceiverRequest {
        replace: true,
        reset_credentials,
        if_version,
        ..entered(context, stored)
    };
    if context.is_post() {
        form = form.planned(Ok(Step::SetReceiver(request.clone())));
    }
    form.run("Save the receiver", async {
        Ok(match client.set(request).await?.into_inner().open_incidents {
            0 => format!("{name} is saved."),
            open => format!(
                "{name} is saved, and gets {} again{when}. If the destination has changed, close \
                 them at the previous one.",
                count(open, "open incident")
            ),
        })
    })
    .await
}

fn add_form<'a>(context: &'a RequestContext, word: &str, kind: Kind) -> Form<'a> {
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
        .field(Field::new("name", "Name", "").hint("Such as on-call.").required());

    if kind == Kind::Watchdog {
        return form.effect(
            "Muster calls a watchdog every minute, so that it can alert you when Muster is down.",
        );
    }
    form.effect(
        "If you choose no clusters, the receiver gets the incidents of all clusters and of Muster \
         itself.",
    )
}

async fn fields(context: &RequestContext, shown: &NotificationReceiver) -> Vec<Field> {
    let mut fields = destination_fields(shown);
    if shown.kind() == Kind::Watchdog {
        return fields;
    }

    fields.push(Field::new("severity", "Severity", &shown.min_severity).options(&SEVERITIES));
    fields.extend(KnownClusters::fetch(context).await.fields(&shown.selector).all());
    // New receivers select regions by their label, but the command line can also set this filter.
    if !shown.regions.is_empty() {
        let regions = Field::new("regions", "Regions", &shown.regions.join(", "));
        fields.push(regions.hint("Separated by commas. Leave it empty for all regions."));
    }
    fields
}

/// The fields for credentials are always empty, so only this one shows that there are any.
fn removal_field(stored_credentials: &[String]) -> Option<Field> {
    if stored_credentials.is_empty() {
        return None;
    }
    let text = format!("Remove the stored credentials ({})", stored_credentials.join(", "));
    let field = Field::new("reset", "Credentials", "")
        .hint("Like --reset-credentials. Those that you enter above are saved.");
    Some(field.tags(vec![("yes".to_owned(), text)]))
}

fn destination_fields(shown: &NotificationReceiver) -> Vec<Field> {
    let is_new = shown.urls.is_empty();
    let optional_url = Field::new("url", "URL", &shown.urls.join("\n")).private();
    let url =
        |hint| Field::new("url", "URL", &shown.urls.join("\n")).private().hint(hint).required();
    let token = Field::new("token", "Bearer token", "").hint("Optional.").secret();
    let routing_key = Field::new("routing-key", "Routing key", "")
        .hint("From an integration with the Events API v2.")
        .secret();
    match shown.kind() {
        Kind::Slack => vec![url("The incoming webhook of the channel.")],
        Kind::Teams => vec![url("The webhook of a workflow that posts to the channel.")],
        Kind::Pagerduty => vec![
            if is_new { routing_key.required() } else { routing_key },
            optional_url.hint("Only for another endpoint, such as that of the EU."),
        ],
        Kind::Email => vec![
            url(
                "The mail server: smtp://HOST:587 with STARTTLS, smtps://HOST:465, or smtp+insecure://HOST:25 without TLS and password.",
            ),
            Field::new("from", "Sender", &shown.email_from).required(),
            Field::new("to", "Recipients", &shown.email_to.join(", "))
                .hint("Separate addresses with commas.")
                .required(),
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

/// `stored` has the settings that the form does not show.
fn entered(context: &RequestContext, stored: NotificationReceiver) -> SetReceiverRequest {
    let text = |name| context.get(name).trim().to_owned();
    let words = |list: &str| list.split_whitespace().map(str::to_owned).collect();
    let regions = context.get("regions").split(',').map(str::trim);
    let receiver = NotificationReceiver {
        urls: words(context.get("url")),
        min_severity: text("severity"),
        selector: entered_selector(context),
        regions: regions.filter(|region| !region.is_empty()).map(str::to_owned).collect(),
        email_from: text("from"),
        email_to: words(&context.get("to").replace([',', ';'], " ")),
        ..stored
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
        receiver: Some(receiver),
        credentials: Some(credentials),
        ..Default::default()
    }
}
