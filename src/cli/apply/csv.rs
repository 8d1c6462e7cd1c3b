//! Reads attributes of clusters from CSV, as spreadsheets save it.

use std::rc::Rc;

use csv::ReaderBuilder;
use muster_views::cluster_csv::{REPORTED_COLUMN, column_names};
use muster_views::configuration::{Cluster, Duration, EntryProblem, Kind as _};
use muster_views::label;

use super::document::Document;
use super::problem::{Problems, Source, SourceLocation};
use crate::output;

const DELIMITERS: [u8; 4] = *b",;\t|";
/// The header is searched in this many rows, below a title and notes.
const HEADER_ROWS_MAX: usize = 30;
/// Removes a value, as an empty cell leaves it unchanged.
const NONE: &str = "-";

#[derive(Clone, Debug, PartialEq, Eq)]
enum Column {
    Id,
    Region,
    Tier,
    Interval,
    Muted,
    MuteReason,
    /// Such as `team=data,env=test`.
    Labels,
    Label(String),
    /// Such as `region,team`: the values that were only the agent's when the list was printed.
    Reported,
    /// Without a title, or printed by `muster cluster list`.
    Unused,
    Unknown(String),
}

impl Column {
    fn parse(title: &str) -> Column {
        let label = title.split_once([':', '.']).filter(|(prefix, _)| {
            ["label", "labels"].iter().any(|word| prefix.trim().eq_ignore_ascii_case(word))
        });
        if let Some((_, key)) = label {
            // Selectors are case-sensitive, but titles are capitalized for looks.
            let key = key.trim();
            let is_capitalized = key.starts_with(char::is_uppercase);
            return Column::Label(if is_capitalized { key.to_lowercase() } else { key.to_owned() });
        }

        match title.to_lowercase().replace([' ', '-', '\u{a0}'], "_").as_str() {
            "id" | "cluster" | "cluster_id" => Column::Id,
            "region" => Column::Region,
            "tier" => Column::Tier,
            "interval" => Column::Interval,
            "muted" => Column::Muted,
            "mute_reason" => Column::MuteReason,
            "labels" => Column::Labels,
            REPORTED_COLUMN => Column::Reported,
            name if name.is_empty() || column_names().contains(&name) => Column::Unused,
            _ => Column::Unknown(title.to_owned()),
        }
    }

    fn is_attribute(&self) -> bool {
        !matches!(self, Column::Id | Column::Reported | Column::Unused | Column::Unknown(_))
    }

    fn read(&self, cell: &str, into: &mut Cluster) -> Result<(), EntryProblem> {
        let mut set_label = |key: &str, value: Option<String>| {
            let earlier = into.labels.get_or_insert_default().insert(key.to_owned(), value.clone());
            if earlier.is_some_and(|earlier| earlier != value) {
                return Err(EntryProblem::new("", format!("the label {key:?} has several values")));
            }
            Ok(())
        };
        let value = (cell != NONE).then(|| cell.to_owned());

        match self {
            Column::Id | Column::Unused | Column::Unknown(_) => {}
            Column::Region => into.region = Some(value.unwrap_or_default()),
            Column::Tier => into.tier = Some(value.unwrap_or_default()),
            Column::MuteReason => into.mute_reason = Some(value.unwrap_or_default()),
            Column::Interval => {
                let interval = Duration::try_from(value.unwrap_or_else(|| "0".to_owned()));
                into.interval = Some(interval.map_err(|text| EntryProblem::new("interval", text))?);
            }
            Column::Muted => {
                into.muted = Some(match cell.to_lowercase().as_str() {
                    "true" | "yes" | "y" | "1" => true,
                    "false" | "no" | "n" | "0" | NONE => false,
                    _ => {
                        return Err(EntryProblem::new(
                            "muted",
                            format!("{cell:?} must be yes or no"),
                        ));
                    }
                });
            }
            Column::Label(key) => set_label(key, value)?,
            Column::Reported => {
                into.reported = cell.split(',').map(|key| key.trim().to_owned()).collect();
            }
            Column::Labels => {
                for pair in label::split(cell).filter(|pair| *pair != NONE) {
                    let (key, value) = label::parse(pair)
                        .map_err(|rule| EntryProblem::new("labels", format!("{pair:?} {rule}")))?;
                    set_label(&key, Some(value))?;
                }
                into.labels.get_or_insert_default();
            }
        }
        Ok(())
    }
}

/// The rows that are not empty, each with its line.
fn rows(text: &str, delimiter: u8) -> Vec<(u64, Vec<String>)> {
    let mut builder = ReaderBuilder::new();
    builder.has_headers(false).flexible(true).delimiter(delimiter);

    // The position of a row is before the empty lines above it.
    let line = |at: &csv::Position| {
        let rest = usize::try_from(at.byte()).ok().and_then(|start| text.get(start..));
        let empty = rest.unwrap_or_default().bytes().take_while(|byte| *byte == b'\n');
        empty.fold(at.line(), |line, _| line + 1)
    };

    // Reading cannot fail: the text is UTF-8, and rows may have any length.
    let records = builder.from_reader(text.as_bytes()).into_records().flatten();
    let rows = records.map(|row| (row.position().map_or(1, line), row.iter().map(cell).collect()));
    rows.filter(|(_, cells): &(u64, Vec<String>)| cells.iter().any(|cell| !cell.is_empty()))
        .collect()
}

/// The line of a quote that swallows later rows: it ends with the file, or in the middle of a cell on
/// another line. The library accepts both.
fn unclosed_quote(text: &str, delimiter: u8) -> Option<u64> {
    let mut bytes = text.bytes().peekable();
    let mut line = 1;
    let mut opened = None;
    let mut previous = b'\n';
    while let Some(byte) = bytes.next() {
        match (byte, opened) {
            (b'\n', _) => line += 1,
            (b'"', None) if [delimiter, b'\n'].contains(&previous) => opened = Some(line),
            (b'"', Some(start)) if bytes.next_if_eq(&b'"').is_none() => {
                if start < line
                    && bytes.peek().is_some_and(|next| ![delimiter, b'\n', b' '].contains(next))
                {
                    break;
                }
                opened = None;
            }
            _ => (),
        }
        previous = byte;
    }
    opened
}

/// Removes what protects a text from being read as a formula or a number.
fn cell(text: &str) -> String {
    let text = text.trim();
    let quoted = text.strip_prefix("=\"").or_else(|| text.strip_prefix('"'));
    let quoted = quoted.and_then(|rest| rest.strip_suffix('"'));
    quoted.or_else(|| text.strip_prefix('\'')).unwrap_or(text).to_owned()
}

struct Table {
    header_line: u64,
    unclosed_quote: Option<u64>,
    columns: Vec<Column>,
    rows: Vec<(u64, Vec<String>)>,
}

/// The rows from the first one that has the titles of the ID and of an attribute.
fn table(text: &str) -> Option<Table> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    DELIMITERS.into_iter().find_map(|delimiter| {
        let mut rows = rows(&text, delimiter).into_iter();
        let (header_line, columns) =
            rows.by_ref().take(HEADER_ROWS_MAX).find_map(|(line, row)| {
                let columns: Vec<Column> = row.iter().map(|title| Column::parse(title)).collect();
                let is_header =
                    columns.contains(&Column::Id) && columns.iter().any(Column::is_attribute);
                is_header.then_some((line, columns))
            })?;
        Some(Table {
            header_line,
            unclosed_quote: unclosed_quote(&text, delimiter),
            columns,
            rows: rows.collect(),
        })
    })
}

/// Whether a text without a file name is CSV.
pub(super) fn has_header(text: &str) -> bool {
    table(text).is_some()
}

pub(super) fn read(source: &Rc<Source>, text: &str, into: &mut Document, problems: &mut Problems) {
    let Some(Table { header_line, unclosed_quote, columns, rows }) = table(text) else {
        let text = "no header is found: a row must have the title id, and one of region, tier, \
                    labels, label:KEY, interval and muted";
        return problems.add(source, 1, text);
    };
    if let Some(line) = unclosed_quote {
        return problems.add(source, line, "a cell starts with a quote that is not closed");
    }
    if let Err(text) = check_columns(source, header_line, &columns) {
        return problems.add(source, header_line, &text);
    }

    let section = into.clusters.get_or_insert_default();
    for (line, cells) in rows {
        let id = columns.iter().zip(&cells).find(|(column, _)| **column == Column::Id);
        let Some((_, id)) = id.filter(|(_, id)| !id.is_empty()) else {
            problems.add(source, line, "the row has no ID");
            continue;
        };
        let location = SourceLocation::new(source, line);
        match cluster(&columns, &cells) {
            Ok(cluster) => section.add(id, cluster, location, problems),
            Err(problem) => problems.add_at(&location, &Cluster::title(id), &problem),
        }
    }
}

/// Warns of unknown columns, and fails at the first column that is misspelled or repeats another one.
fn check_columns(source: &Source, header_line: u64, columns: &[Column]) -> Result<(), String> {
    for (index, column) in columns.iter().enumerate() {
        let is_repeated = || columns.iter().take(index).any(|earlier| earlier == column);
        if let Column::Unknown(title) = column {
            let is_meant = |known: &&str| {
                strsim::damerau_levenshtein(known, &title.to_lowercase()) == 1
                    && !columns.contains(&Column::parse(known))
            };
            if let Some(known) = ["region", "tier", "labels"].into_iter().find(is_meant) {
                return Err(format!(
                    "the column {title:?} is unknown: name it {known}, or remove it"
                ));
            }
            output::write_stderr_line(&format!(
                "warning: {}:{header_line}: the column {title:?} is ignored; a label column needs \
                 a title such as label:team",
                source.name
            ));
        } else if *column != Column::Unused && is_repeated() {
            return Err(format!("column {} has the same meaning as an earlier one", index + 1));
        }
    }
    Ok(())
}

fn cluster(columns: &[Column], cells: &[String]) -> Result<Cluster, EntryProblem> {
    if cells.iter().skip(columns.len()).any(|cell| !cell.is_empty()) {
        let text = "the row has more cells than the header: put cells with the delimiter in quotes";
        return Err(EntryProblem::new("", text));
    }
    let mut cluster = Cluster::default();
    for (column, cell) in columns.iter().zip(cells).filter(|(_, cell)| !cell.is_empty()) {
        column.read(cell, &mut cluster)?;
    }
    Ok(cluster)
}
