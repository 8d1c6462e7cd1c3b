//! The pages that administer all clusters at once, and the parts that they share.

pub(in crate::console) mod cluster;
pub(in crate::console) mod directories;
pub(in crate::console) mod enrollment;
pub(in crate::console) mod enrollment_files;
pub(in crate::console) mod enrollment_tokens;
pub(in crate::console) mod lock_actions;
pub(in crate::console) mod locks;
pub(in crate::console) mod policies;
pub(in crate::console) mod policy_actions;
mod policy_form;
pub(in crate::console) mod review;
mod review_by_person;
pub(in crate::console) mod user_access;
pub(in crate::console) mod users;

use askama::Template;
use muster_actors::context::local_api::LocalChannel;
use muster_proto::v1::ClusterSample;
use muster_proto::v1::management_client::ManagementClient;
use muster_state::rpcs::Rpc;

use super::section::{Cell, Filter, Row, Section};
use super::status_card::StatusCard;
use super::{Banner, Link};
use crate::console::frame::Frame;
use crate::console::plan::Plan;
use crate::console::request_context::RequestContext;
use crate::console::text::{Badge, Tone, cluster_url, count, number, or_dash};

const NOT_MANAGED: Badge = Badge::new(Tone::Idle, "Not managed");

fn api(context: &RequestContext) -> ManagementClient<LocalChannel> {
    ManagementClient::new(context.channel())
}

/// A page that shows these parts in this order, and omits the empty ones.
#[derive(Template)]
#[template(path = "console/management.html")]
struct Page<'a> {
    frame: Frame<'a>,
    buttons: Vec<Button>,
    banners: Vec<Banner>,
    filters: &'static [Filter],
    status_cards: Vec<StatusCard>,
    facts: Vec<(String, String)>,
    instructions: Option<Instructions>,
    sections: Vec<Section>,
    confirmation: Option<Confirmation>,
}

struct Button {
    text: &'static str,
    url: String,
    style: Style,
}

#[derive(Clone, Copy)]
enum Style {
    Plain,
    Primary,
    Danger,
}

impl Style {
    /// In the style sheet.
    fn class(self) -> &'static str {
        match self {
            Style::Plain => "",
            Style::Primary => "primary",
            Style::Danger => "danger",
        }
    }
}

struct Instructions {
    title: &'static str,
    /// The names of files, each with its content in base64.
    downloads: Vec<(&'static str, String)>,
    /// What to do, each with a text to copy, which may be empty.
    steps: Vec<(String, String)>,
}

/// A form that sends hidden fields to the page's own address.
struct Confirmation {
    fields: Vec<(&'static str, String)>,
    plan: Plan,
    button: &'static str,
    /// As in [`Button`].
    style: Style,
    links: Vec<Link>,
}

impl<'a> Page<'a> {
    fn new(frame: Frame<'a>) -> Page<'a> {
        Page {
            frame,
            buttons: Vec::new(),
            banners: Vec::new(),
            filters: &[],
            status_cards: Vec::new(),
            facts: Vec::new(),
            instructions: None,
            sections: Vec::new(),
            confirmation: None,
        }
    }

    fn banner(&mut self, tone: Tone, text: String) {
        self.banners.push(Banner { tone, text });
    }

    /// Adds a button if the visitor may call the method that it leads to.
    fn offer(&mut self, rpc: Rpc, style: Style, text: &'static str, url: &str) {
        if self.frame.context.may(rpc) {
            self.buttons.push(Button { text, url: url.to_owned(), style });
        }
    }
}

/// Names and values as a list of facts shows them.
fn facts(fields: impl IntoIterator<Item = (&'static str, String)>) -> Vec<(String, String)> {
    let plain = |name| match name {
        "principal" => "user or group",
        "principals" => "granted to",
        other => other,
    };
    let capitalized = |name: &str| {
        let mut letters = name.chars();
        letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
    };
    fields.into_iter().map(|(name, value)| (capitalized(plain(name)), or_dash(&value))).collect()
}

/// A row that ends with a link to the cluster.
fn cluster_row(id: &str, cell: Cell) -> Row {
    Row { name: id.to_owned(), cells: vec![cell, Cell::Action("Details", cluster_url(id))] }
}

fn total(sample: Option<&ClusterSample>) -> u64 {
    sample.map_or(0, |sample| sample.total)
}

/// Such as `3 clusters (1 not managed)`.
fn sample_text(sample: Option<&ClusterSample>) -> String {
    let clusters = count(total(sample), "cluster");
    match sample.map_or(0, |sample| sample.unmanaged) {
        0 => clusters,
        unmanaged => format!("{clusters} ({} not managed)", number(unmanaged)),
    }
}

/// The summary of a table that may have only some of its clusters.
fn listed(rows: usize, total: u64) -> String {
    let all = count(total, "cluster");
    match u64::try_from(rows) {
        Ok(rows) if rows < total => format!("{} of {all} are listed", number(rows)),
        _ => all,
    }
}
