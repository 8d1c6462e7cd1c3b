//! A model of `PagerDuty`. A trigger wakes somebody only if no page with its key is open. An open page
//! absorbs it, whether or not that page is acknowledged.

use std::ops::Range;

use muster_notifications::message::{Message, PageAction};
use muster_types::component::Component;

#[derive(Debug, Default)]
pub(super) struct Pager {
    /// Each has woken the engineer once. Oldest first.
    pub(super) pages: Vec<Page>,
}

#[derive(Debug)]
pub(super) struct Page {
    key: String,
    /// From its first trigger until Muster or the engineer resolves it.
    pub(super) open: Range<u64>,
    pub(super) acknowledged: Option<u64>,
    pub(super) mentions: Vec<Mention>,
}

/// What a trigger says about one cluster. A disruption of the fleet has an empty subject.
#[derive(Debug)]
pub(super) struct Mention {
    pub(super) second: u64,
    pub(super) subject: String,
    pub(super) component: Option<Component>,
}

impl Page {
    pub(super) fn mentions_of(&self, subject: &str) -> impl Iterator<Item = &Mention> {
        self.mentions.iter().filter(move |mention| mention.subject == subject)
    }
}

impl Pager {
    pub(super) fn open_pages(&mut self, now: u64) -> impl Iterator<Item = &mut Page> {
        self.pages.iter_mut().filter(move |page| page.open.contains(&now))
    }

    pub(super) fn receive(&mut self, message: &Message, now: u64) {
        let Message::Page { action, key, notices } = message else { return };
        if *action == PageAction::Trigger && !self.open_pages(now).any(|page| page.key == *key) {
            self.pages.push(Page {
                key: key.clone(),
                open: now..u64::MAX,
                acknowledged: None,
                mentions: Vec::new(),
            });
        }

        let Some(page) = self.open_pages(now).find(|page| page.key == *key) else { return };
        match action {
            PageAction::Trigger => page.mentions.extend(notices.iter().map(|notice| Mention {
                second: now,
                subject: notice.event().subject.clone(),
                component:
                    notice.event().details.reported_problem().and_then(Component::of_problem),
            })),
            PageAction::Acknowledge => page.acknowledged = page.acknowledged.or(Some(now)),
            PageAction::Resolve => page.open.end = now,
        }
    }
}
