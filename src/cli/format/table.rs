//! Plain-text tables with two spaces between the columns.

use std::fmt::Display;

use muster_text::escape::escape_line;

/// A cell that stays blank, because it would repeat the row above. An empty cell gets a dash instead.
pub(crate) const BLANK: &str = " ";

/// A table with one row for each item. Each column has its heading beside the function for its cells.
#[derive(Debug)]
#[must_use]
pub struct Table<T> {
    items: Vec<T>,
    /// Each with its heading as the first cell.
    columns: Vec<Vec<String>>,
}

impl<T: Copy> Table<T> {
    pub fn of(items: impl IntoIterator<Item = T>) -> Table<T> {
        Table { items: items.into_iter().collect(), columns: Vec::new() }
    }

    pub fn column<C: Display>(mut self, heading: &str, cell: impl Fn(T) -> C) -> Table<T> {
        let cells = self.items.iter().map(|item| or_dash(&escape_line(&cell(*item).to_string())));
        self.columns.push([heading.to_owned()].into_iter().chain(cells).collect());
        self
    }

    /// A column whose value some items lack.
    pub fn optional<C: Display>(self, heading: &str, cell: impl Fn(T) -> Option<C>) -> Table<T> {
        self.column(heading, |item| cell(item).map_or_default(|value| value.to_string()))
    }

    pub(crate) fn without_empty_columns(mut self) -> Table<T> {
        let empty = or_dash("");
        self.columns.retain(|column| {
            self.items.is_empty() || column.iter().skip(1).any(|cell| *cell != empty)
        });
        self
    }

    /// Adds a row that has only its first and its last cell. All columns must exist.
    pub(crate) fn push_note(&mut self, first: &str, last: &str) {
        if let [first_column, others @ .., last_column] = self.columns.as_mut_slice() {
            first_column.push(escape_line(first).into_owned());
            last_column.push(last.to_owned());
            for column in others {
                column.push(or_dash(""));
            }
        }
    }

    pub fn text(&self) -> String {
        GrowingTable::default().append(self)
    }

    /// The table, or this line if it has no rows.
    pub fn text_or(&self, line: &str) -> String {
        if self.items.is_empty() { format!("{line}\n") } else { self.text() }
    }

    /// A further part of an output, which starts with `title`. It is empty if the table has no rows.
    pub fn section(&self, title: &str) -> String {
        if self.items.is_empty() { String::new() } else { format!("{title}\n{}", self.text()) }
    }

    /// Without the headings.
    pub(crate) fn rows(&self) -> String {
        GrowingTable::without_header().append(self)
    }
}

/// A table that is printed in parts. Its columns become wider if a later row needs it.
#[derive(Debug, Default)]
pub(crate) struct GrowingTable {
    omits_header: bool,
    widths: Vec<usize>,
}

impl GrowingTable {
    pub(crate) fn without_header() -> GrowingTable {
        GrowingTable { omits_header: true, widths: Vec::new() }
    }

    /// Formats the next part. Only the first one has the header, and no line has trailing spaces.
    pub(crate) fn append<T>(&mut self, part: &Table<T>) -> String {
        self.widths.resize(part.columns.len(), 0);
        let mut lines = vec![String::new(); part.columns.first().map_or(0, Vec::len)];
        for (width, column) in self.widths.iter_mut().zip(&part.columns) {
            *width = column.iter().map(|cell| cell.chars().count()).fold(*width, usize::max);
            for (line, cell) in lines.iter_mut().zip(column) {
                line.extend([&format!("{cell:0$}", *width), "  "]);
            }
        }

        let skipped = usize::from(std::mem::replace(&mut self.omits_header, true));
        lines.iter().skip(skipped).flat_map(|line| [line.trim_end(), "\n"]).collect()
    }
}

/// `name: value` lines with aligned values.
pub fn properties(lines: &[(&str, String)]) -> String {
    let width = lines.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0) + 1;
    let mut text = String::new();
    for (name, value) in lines {
        let line = format!("{:width$} {}", format!("{name}:"), escape_line(value));
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

pub(crate) fn yes_or_no(is_true: bool) -> &'static str {
    if is_true { "yes" } else { "no" }
}

/// The text, or `-` if it is empty.
pub fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table<'a>(rows: &[(&'a str, &'a str)]) -> Table<(&'a str, &'a str)> {
        Table::of(rows.to_vec()).column("ID", |(id, _)| id).column("STATE", |(_, state)| state)
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        assert_eq!(
            table(&[("a", "b"), ("longer", "")]).text(),
            "ID      STATE\na       b\nlonger  -\n"
        );
        assert_eq!(
            properties(&[("id", "1".to_owned()), ("name", "n".to_owned())]),
            "id:   1\nname: n\n"
        );
    }

    #[test]
    fn later_rows_are_aligned_without_a_header() {
        let mut growing = GrowingTable::default();
        assert_eq!(growing.append(&table(&[("abc", "ok")])), "ID   STATE\nabc  ok\n");
        assert_eq!(growing.append(&table(&[("d", "ok")])), "d    ok\n");
        assert_eq!(growing.append(&table(&[("longer", "ok")])), "longer  ok\n");
    }

    #[test]
    fn bidirectional_control_characters_are_escaped() {
        assert_eq!(table(&[("a\u{202e}", "b")]).text(), "ID         STATE\na\\u{202e}  b\n");
        assert_eq!(properties(&[("id", "a\u{200b}".to_owned())]), "id: a\\u{200b}\n");
    }
}
