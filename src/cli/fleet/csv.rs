//! Lines of CSV from the JSON output.

pub(super) use muster_text::csv::line;
use serde_json::Value;

/// A line with these fields of an object.
pub(super) fn fields(object: &Value, names: &[&str]) -> String {
    let cells = names.iter().map(|name| match object.get(name) {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(number) => number.to_string(),
    });
    line(cells.collect::<Vec<_>>().iter().map(String::as_str))
}
