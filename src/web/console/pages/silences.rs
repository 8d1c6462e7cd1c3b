//! The list of running and planned silences.

use askama::Template;
use muster_proto::v1::{ListSilencesRequest, MaintenanceWindow, SummaryRequest};
use muster_state::selector::Selector;
use muster_state::{LogTime, rpcs};
use muster_text::format_seconds;
use muster_views::cluster::Cluster;
use muster_views::fleet::silenced_text;
use muster_views::silences::message::{from_message, upcoming_starts};
use muster_views::silences::{is_maintenance, shown_name};
use muster_views::urgency;
use tonic::Status;

use super::Link;
use super::silence_schedule::Recurrence;
use crate::console::Outcome;
use crate::console::command::muster;
use crate::console::frame::Frame;
use crate::console::request_context::{RequestContext, own_page, url};
use crate::console::text::{Badge, Time, Tone, or_dash};

pub(super) const PATH: &str = "/console/maintenance";
const EDIT_PATH: &str = "/console/maintenance/edit";
const END_PATH: &str = "/console/maintenance/end";
const EXTEND_PATH: &str = "/console/maintenance/extend";
const ROWS_MAX: usize = 100;
/// IDs that a row names.
const IDS_MAX: usize = 3;
const RUNNING: Badge = Badge::new(Tone::Info, "Running");

#[derive(Template)]
#[template(path = "console/silences.html")]
struct Silences<'a> {
    frame: Frame<'a>,
    list: SilenceRows,
    summary: String,
}

#[derive(Template)]
#[template(path = "console/silence_list.html")]
pub(super) struct SilenceRows {
    rows: Vec<Row>,
}

impl SilenceRows {
    /// The running silences come first.
    pub(super) fn new(
        context: &RequestContext,
        mut silences: Vec<MaintenanceWindow>,
    ) -> SilenceRows {
        silences.sort_by_key(urgency::of_maintenance);
        SilenceRows {
            rows: silences.iter().take(ROWS_MAX).map(|it| Row::new(context, it)).collect(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

struct Row {
    name: String,
    author: String,
    is_maintenance: bool,
    is_declared: bool,
    state: Badge,
    clusters: String,
    schedule: String,
    /// The starts of a schedule after `start`.
    later_starts: Vec<Time>,
    reason: String,
    start: Time,
    end: Time,
    duration: String,
    actions: Vec<Link>,
}

pub(in crate::console) async fn page(context: &RequestContext) -> Outcome {
    let summary = context.fleet().summary(SummaryRequest {}).await?.into_inner();
    let silences = list(context, "").await?;

    let cut = if silences.len() > ROWS_MAX {
        format!(". The first {ROWS_MAX} entries are shown.")
    } else {
        String::new()
    };
    Ok(context.show(&Silences {
        frame: context.frame("Silences", muster("silence list")),
        list: SilenceRows::new(context, silences),
        summary: silenced_text(&summary) + &cut,
    }))
}

pub(super) async fn list(
    context: &RequestContext,
    name: &str,
) -> Result<Vec<MaintenanceWindow>, Status> {
    let request = ListSilencesRequest { name: name.to_owned() };
    Ok(context.fleet().list_silences(request).await?.into_inner().silences)
}

/// The row that the address names. Links have its `author`, and its version as `entry`, because
/// several rows can have one name. Without an author, it is the visitor's own. The rows of an immediate
/// silence differ in their clusters, so their links also name one of those as `of`.
pub(super) async fn find(context: &RequestContext) -> Result<MaintenanceWindow, Status> {
    let request = ListSilencesRequest { name: context.get("name").to_owned() };
    let listed = context.fleet().list_silences(request).await?.into_inner();
    let has_author = |silence: &MaintenanceWindow| match context.get("author") {
        "" => silence.author.is_empty() || silence.author == listed.caller,
        author => silence.author == author,
    };
    let has_cluster = |silence: &MaintenanceWindow| match context.get("of") {
        "" => true,
        id => own_clusters(silence).iter().any(|it| it == id),
    };
    let named = listed.silences.iter().filter(|it| shown_name(it) == context.get("name"));
    let meant = named.filter(|it| has_author(it) && has_cluster(it));
    let found = meant.min_by_key(|it| it.version != context.get("entry"));
    found.cloned().ok_or_else(|| Status::not_found("this silence does not exist"))
}

/// The clusters to which a request must be limited, so that it changes only this row.
pub(super) fn own_clusters(silence: &MaintenanceWindow) -> &[String] {
    if silence.immediate { &silence.clusters } else { &[] }
}

/// The page that has the button of this form.
pub(super) fn back(context: &RequestContext) -> &str {
    if context.was_sent("next") { own_page(context.get("next")) } else { PATH }
}

/// Whether the silence applies to the cluster, now or when it starts.
pub(super) fn covers(silence: &MaintenanceWindow, cluster: &Cluster) -> bool {
    if !silence.clusters.is_empty() {
        return silence.clusters.contains(&cluster.id);
    }
    Selector::parse(&silence.selector)
        .is_ok_and(|selector| selector.matches(|key| cluster.label(key)))
}

/// The first IDs of the silence's clusters, or its selector.
pub(super) fn covered_text(silence: &MaintenanceWindow) -> String {
    match silence.clusters.split_at_checked(IDS_MAX) {
        Some((first, rest)) if !rest.is_empty() => {
            format!("{} and {} more", first.join(", "), rest.len())
        }
        _ if !silence.clusters.is_empty() => silence.clusters.join(", "),
        _ if silence.selector.is_empty() => "All clusters".to_owned(),
        _ => silence.selector.clone(),
    }
}

fn actions(context: &RequestContext, silence: &MaintenanceWindow) -> Vec<Link> {
    let mut actions = Vec::new();
    if !context.may(rpcs::FLEET_SET_SILENCE) {
        return actions;
    }
    let link = |text, path, delete: &str| Link {
        text,
        url: url(
            path,
            &[
                ("name", shown_name(silence)),
                ("author", &silence.author),
                ("entry", &silence.version),
                ("of", own_clusters(silence).first().map_or("", String::as_str)),
                ("delete", delete),
                ("next", if context.request.path() == PATH { "" } else { context.url() }),
            ],
        ),
    };

    let recurs = !silence.schedule.is_empty();
    if silence.waiting || recurs {
        actions.push(link("Edit", EDIT_PATH, ""));
    }
    if !silence.waiting {
        actions.extend(silence.end.map(|_| link("Extend", EXTEND_PATH, "")));
        actions.push(link("End", END_PATH, ""));
    }
    if recurs {
        actions.push(link("Delete", END_PATH, "1"));
    } else if silence.waiting {
        actions.push(link("Cancel", END_PATH, ""));
    }
    actions
}

impl Row {
    fn new(context: &RequestContext, silence: &MaintenanceWindow) -> Row {
        let zone = if silence.time_zone.is_empty() { "UTC" } else { &silence.time_zone };
        Row {
            name: shown_name(silence).to_owned(),
            author: silence.author.clone(),
            is_maintenance: is_maintenance(silence),
            is_declared: silence.declared,
            state: if silence.waiting { Badge::new(Tone::Idle, "Planned") } else { RUNNING },
            clusters: covered_text(silence),
            schedule: if silence.schedule.is_empty() {
                String::new()
            } else {
                let words = Recurrence::parse(&silence.schedule).map(|it| it.to_string());
                format!("{} ({zone})", words.as_ref().unwrap_or(&silence.schedule))
            },
            later_starts: later_starts(context, silence),
            reason: or_dash(&silence.reason),
            start: Time::minute(silence.start),
            end: Time::minute(silence.end),
            duration: match silence.start.zip(silence.end) {
                Some((start, end)) if silence.waiting => {
                    format!("for {}", format_seconds(end.seconds.abs_diff(start.seconds)))
                }
                _ if silence.end.is_none() => "has no end".to_owned(),
                _ => format!("ends {}", context.relative(silence.end).text()),
            },
            actions: actions(context, silence),
        }
    }
}

fn later_starts(context: &RequestContext, silence: &MaintenanceWindow) -> Vec<Time> {
    let starts = upcoming_starts(&from_message(silence), context.server.now());
    let later = starts.into_iter().map(LogTime::to_proto).filter(|it| *it != silence.start);
    later.map(Time::minute).collect()
}
