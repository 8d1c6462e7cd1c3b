//! Generates the pages of `docs/reference`, and compares them with the files. `UPDATE_EXPECT=1`
//! writes them. The page of the settings comes from `src/config/reference.rs`.

mod api;
mod cli;
mod metrics;

/// A Markdown table after an empty line; nothing without rows.
fn table<const COLUMNS: usize>(
    header: [&str; COLUMNS],
    rows: impl IntoIterator<Item = [String; COLUMNS]>,
) -> String {
    let line = |cells: [String; COLUMNS]| format!("| {} |\n", cells.join(" | "));
    let escape = |cell: String| inline(&cell).replace('|', "\\|");
    let body: String = rows.into_iter().map(|row| line(row.map(escape))).collect();
    if body.is_empty() {
        return body;
    }
    format!("\n{}{}{body}", line(header.map(str::to_owned)), line(header.map(|_| "---".to_owned())))
}

/// A paragraph after an empty line; nothing without a text.
fn paragraph(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("\n{}\n", inline(text)) }
}

/// One line of Markdown, in which `<` outside of code does not start an HTML tag.
fn inline(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let parts = line.split('`').enumerate();
    let parts = parts.map(|(at, part)| part.replace('<', if at % 2 == 0 { "&lt;" } else { "<" }));
    parts.collect::<Vec<_>>().join("`")
}

/// Such as `` `a`, `b` ``.
fn code_list(items: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    items.into_iter().map(|item| format!("`{item}`")).collect::<Vec<_>>().join(", ")
}
