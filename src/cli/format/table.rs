//! Plain-text tables with two spaces between the columns.

use muster_text::escape::escape_line;

/// Aligns `rows` below `header`; lines have no trailing spaces.
pub fn table<const COLUMNS: usize>(
    header: [&'static str; COLUMNS],
    rows: &[[String; COLUMNS]],
) -> String {
    GrowingTable::new(header).append(rows)
}

/// A table that is printed in parts. Its columns become wider if a later row needs it.
#[derive(Debug)]
pub(crate) struct GrowingTable<const COLUMNS: usize> {
    /// None after it was printed.
    header: Option<[&'static str; COLUMNS]>,
    widths: [usize; COLUMNS],
}

impl<const COLUMNS: usize> GrowingTable<COLUMNS> {
    pub(crate) fn new(header: [&'static str; COLUMNS]) -> Self {
        GrowingTable { header: Some(header), widths: header.map(|name| name.chars().count()) }
    }

    pub(crate) fn omit_header(&mut self) {
        self.header = None;
    }

    /// Formats the next rows; the first ones with the header.
    pub(crate) fn append(&mut self, rows: &[[String; COLUMNS]]) -> String {
        let rows: Vec<_> =
            rows.iter().map(|row| row.each_ref().map(|cell| escape_line(cell))).collect();
        for row in &rows {
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = (*width).max(cell.chars().count());
            }
        }
        let header = self.header.take();
        let mut text =
            header.map_or(String::new(), |header| format_row(header.into_iter(), self.widths));
        for row in rows {
            text.push_str(&format_row(row.iter().map(AsRef::as_ref), self.widths));
        }
        text
    }
}

fn format_row<'a, const COLUMNS: usize>(
    cells: impl Iterator<Item = &'a str>,
    widths: [usize; COLUMNS],
) -> String {
    let cells: Vec<_> = cells.zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
    format!("{}\n", cells.join("  ").trim_end())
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

/// The text, or `-` if it is empty.
pub fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [["a".to_owned(), "b".to_owned()], ["longer".to_owned(), String::new()]];
        assert_eq!(table(["ID", "STATE"], &rows), "ID      STATE\na       b\nlonger\n");
        assert_eq!(
            properties(&[("id", "1".to_owned()), ("name", "n".to_owned())]),
            "id:   1\nname: n\n"
        );
    }

    #[test]
    fn later_rows_are_aligned_without_a_header() {
        let row = |id: &str| [[id.to_owned(), "ok".to_owned()]];
        let mut table = GrowingTable::new(["ID", "STATE"]);
        assert_eq!(table.append(&row("abc")), "ID   STATE\nabc  ok\n");
        assert_eq!(table.append(&row("d")), "d    ok\n");
        assert_eq!(table.append(&row("longer")), "longer  ok\n");
    }

    #[test]
    fn bidirectional_control_characters_are_escaped() {
        let rows = [["a\u{202e}".to_owned(), "b".to_owned()]];
        assert_eq!(table(["ID", "STATE"], &rows), "ID         STATE\na\\u{202e}  b\n");
        assert_eq!(properties(&[("id", "a\u{200b}".to_owned())]), "id: a\\u{200b}\n");
    }
}
