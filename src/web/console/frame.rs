//! What `layout.html` shows around every page.

use muster_text::format_seconds;

use super::Outcome;
use super::command::Command;
use super::cookies::Cookie;
use super::request_context::{RequestContext, own_page, redirect};
use super::text::Time;

pub(super) struct Frame<'a> {
    pub(super) context: &'a RequestContext,
    pub(super) title: String,
    pub(super) command: Command,
    /// Whether the page loads itself again after changes.
    pub(super) is_live: bool,
    pub(super) notice: String,
    /// Open critical incidents, for the title of the tab.
    pub(super) critical: u64,
}

impl RequestContext {
    /// The frame of a live page. `command` shows or does the same.
    pub(super) fn frame(&self, title: &str, command: Command) -> Frame<'_> {
        Frame {
            context: self,
            title: title.to_owned(),
            command,
            is_live: true,
            critical: 0,
            notice: self.take_notice(),
        }
    }
}

impl Frame<'_> {
    /// For a page with a form, or one whose reads are audited.
    pub(super) fn without_updates(self) -> Self {
        Frame { is_live: false, ..self }
    }

    /// `light`, `dark`, or `system` for the setting of the browser.
    pub(super) fn theme(&self) -> &'static str {
        let chosen = self.context.cookies().get(Cookie::Theme);
        ["light", "dark"].into_iter().find(|theme| *theme == chosen).unwrap_or("system")
    }

    pub(super) fn loaded_at(&self) -> Time {
        Time::exact(self.context.server.now().to_proto())
    }

    /// When the state was last confirmed, if there is no quorum.
    pub(super) fn known_at(&self) -> Time {
        Time::exact(self.context.shown_time())
    }

    /// Whether the replica still answers from its last known state.
    pub(super) fn shows_known_state(&self) -> bool {
        let server = self.context.server;
        server.reader.max_age().is_some_and(|age| age <= server.config.max_staleness)
    }

    pub(super) fn age(&self) -> String {
        format_seconds(self.context.server.reader.max_age().unwrap_or_default().as_secs())
    }
}

pub(super) async fn set_theme(context: &RequestContext) -> Outcome {
    let mut response = redirect(own_page(context.get("next")));
    if context.is_post() {
        context.cookies().set(&mut response, Cookie::Theme, context.get("theme"));
    }
    Ok(response)
}
