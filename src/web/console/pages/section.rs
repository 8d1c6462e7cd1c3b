//! A card with a table, and a page that consists of such cards.

use askama::Template;
use muster_views::urgency::Urgency;

use super::PAGE_SIZE;
use crate::console::frame::Frame;
use crate::console::request_context::RequestContext;
use crate::console::text::{Badge, Time, count_of, or_dash};

#[derive(Template)]
#[template(path = "console/sections.html")]
#[expect(clippy::struct_field_names, reason = "the page consists of them")]
pub(super) struct Sections<'a> {
    pub(super) frame: Frame<'a>,
    /// Text and URL of a button.
    pub(super) action: Option<(&'static str, &'static str)>,
    pub(super) filters: &'static [Filter],
    pub(super) sections: Vec<Section>,
}

pub(super) struct Filter {
    pub(super) name: &'static str,
    pub(super) label: &'static str,
    pub(super) example: &'static str,
}

#[derive(Default, Template)]
#[template(path = "console/section.html")]
pub(super) struct Section {
    pub(super) title: &'static str,
    pub(super) columns: Vec<Column>,
    pub(super) rows: Vec<Row>,
    /// Shown if there are no rows.
    pub(super) empty: String,
    /// The command that follows `empty`, if any.
    pub(super) first_step: &'static str,
    pub(super) summary: String,
    pub(super) first_url: Option<String>,
    pub(super) next_url: Option<String>,
}

pub(super) struct Column {
    name: &'static str,
    is_optional: bool,
}

pub(super) fn column(name: &'static str) -> Column {
    Column { name, is_optional: false }
}

/// A column that narrow screens omit.
pub(super) fn optional(name: &'static str) -> Column {
    Column { name, is_optional: true }
}

/// Whether a file of `muster apply` declares the entry.
pub(super) const IN_FILES: Column = Column { name: "In files", is_optional: true };

pub(super) struct Row {
    /// The first column.
    pub(super) name: String,
    pub(super) cells: Vec<Cell>,
}

pub(super) enum Cell {
    Text(String),
    Time(Time),
    /// A state and its reason.
    State(Badge, String),
    /// A sentence, and names with values that a click reveals.
    Expandable(String, Vec<(&'static str, String)>),
    /// Text and URL.
    Action(&'static str, String),
}

impl Row {
    /// Whether a wide screen shows at most two lines of this text. A row without a link may be the
    /// only place that has the whole text. A state is never shortened, because half of it can mislead.
    fn may_shorten(&self, cell: &Cell) -> bool {
        cell.is_long() && self.cells.iter().any(|it| matches!(it, Cell::Action(..)))
    }
}

impl Cell {
    pub(super) fn text(text: &str) -> Cell {
        Cell::Text(or_dash(text))
    }

    /// For the column [`IN_FILES`].
    pub(super) fn in_files(is_declared: bool) -> Cell {
        Cell::text(if is_declared { "Yes" } else { "No" })
    }

    fn is_long(&self) -> bool {
        matches!(self, Cell::Text(text) | Cell::State(_, text) if text.len() > 12)
    }
}

impl Sections<'_> {
    pub(super) fn while_auth_is_off(frame: Frame<'_>) -> Sections<'_> {
        let section = Section {
            title: "Auth is off",
            empty: "Anyone who reaches Muster can see and change everything, and there are no \
                    users, roles or tokens. Activate a license first, and then auth:"
                .to_owned(),
            first_step: "muster auth activate --enterprise",
            ..Section::default()
        };
        Sections { frame, action: None, filters: &[], sections: vec![section] }
    }
}

impl Section {
    pub(super) fn needs_role(title: &'static str, role: &str) -> Section {
        Section {
            title,
            empty: format!("You need the role {role} to see this."),
            ..Section::default()
        }
    }

    /// Shows one page of those `items` whose name contains the parameter `text`, ordered by name.
    pub(super) fn paged<T>(
        self,
        context: &RequestContext,
        after: &str,
        items: impl IntoIterator<Item = (String, T)>,
        cells: impl Fn(&str, T) -> Vec<Cell>,
    ) -> Section {
        self.urgent_first(context, after, items, |_| None, cells)
    }

    /// Like [`Section::paged`], but ordered by urgency first. The query parameter with the name `after`
    /// holds the last key of the previous page.
    pub(super) fn urgent_first<T>(
        mut self,
        context: &RequestContext,
        after: &str,
        items: impl IntoIterator<Item = (String, T)>,
        urgency: impl Fn(&T) -> Option<Urgency>,
        cells: impl Fn(&str, T) -> Vec<Cell>,
    ) -> Section {
        let text = context.get("text").trim().to_lowercase();
        let last = context.get(after);
        let key = |(name, item): &(String, T)| {
            urgency(item)
                .map_or_else(|| name.clone(), |urgency| format!("{}-{name}", urgency.rank()))
        };
        let items = items.into_iter().filter(|(name, _)| name.to_lowercase().contains(&text));
        let mut items: Vec<(String, T)> = items.collect();
        items.sort_by_cached_key(key);
        self.summary = count_of(&items, "result");

        let mut remaining = items.into_iter().skip_while(|item| key(item).as_str() <= last);
        let shown: Vec<_> = remaining.by_ref().take(page_size()).collect();
        let page_url = |key: &str| context.url_with(context.request.path(), &[(after, key)]);
        self.next_url = remaining.next().and(shown.last()).map(|item| page_url(&key(item)));
        self.rows =
            shown.into_iter().map(|(name, item)| Row { cells: cells(&name, item), name }).collect();
        self.first_url = (!last.is_empty()).then(|| page_url(""));

        if !text.is_empty() || !last.is_empty() {
            "Nothing matches.".clone_into(&mut self.empty);
            self.first_step = "";
        }
        self
    }
}

pub(super) fn page_size() -> usize {
    usize::try_from(PAGE_SIZE).unwrap_or_default()
}
