//! Comma-separated values (RFC 4180) for spreadsheets.

use crate::escape::escape;

/// Characters with which a spreadsheet starts a formula, which could send data to others.
const FORMULA_STARTS: [char; 6] = ['=', '+', '-', '@', '\t', '\r'];

pub fn line<'a>(cells: impl IntoIterator<Item = &'a str>) -> String {
    let cells: Vec<String> = cells.into_iter().map(cell).collect();
    format!("{}\n", cells.join(","))
}

fn cell(text: &str) -> String {
    // The output may be a terminal.
    let text = escape(text);
    let prefix = if text.starts_with(FORMULA_STARTS) { "'" } else { "" };
    if text.contains([',', '"', '\n', '\r']) {
        format!("\"{prefix}{}\"", text.replace('"', "\"\""))
    } else {
        format!("{prefix}{text}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_quoted_and_formulas_escaped() {
        assert_eq!(line(["a", "", "b c"]), "a,,b c\n");
        assert_eq!(line(["a,b", "say \"x\"", "1\n2"]), "\"a,b\",\"say \"\"x\"\"\",\"1\n2\"\n");
        assert_eq!(line(["=1+1", "+1", "-1", "@a", "\ta"]), "'=1+1,'+1,'-1,'@a,'\ta\n");
        assert_eq!(line(["\u{1b}]0;title"]), "\\u{1b}]0;title\n");
        assert_eq!(line(["=A(1,\"x\")"]), "\"'=A(1,\"\"x\"\")\"\n");
    }
}
