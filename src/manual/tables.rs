//! A phone shows the cells of a table one below the other, so each cell needs the heading of its column.

use pulldown_cmark::{Event, Tag, TagEnd};

/// With fewer columns, a row reads as a term and its explanation.
const LABELED_COLUMNS_MIN: usize = 3;

/// Starts the cells with their headings, which the style sheet hides on a wide screen. The first cell
/// of a row is its title, and needs none.
pub(crate) fn with_labels(events: Vec<Event<'static>>) -> Vec<Event<'static>> {
    let mut labeled = Vec::new();
    let mut headings: Vec<String> = Vec::new();
    let mut is_in_head = false;
    let mut column = 0;
    for event in events {
        let mut label = None;
        match &event {
            Event::Start(Tag::TableHead) => {
                headings.clear();
                is_in_head = true;
            }
            Event::End(TagEnd::TableHead) => is_in_head = false,
            Event::Start(Tag::TableCell) if is_in_head => headings.push(String::new()),
            Event::Text(text) | Event::Code(text) if is_in_head => {
                if let Some(heading) = headings.last_mut() {
                    heading.push_str(text);
                }
            }
            Event::Start(Tag::TableRow) => column = 0,
            Event::Start(Tag::TableCell) => {
                if column > 0 && headings.len() >= LABELED_COLUMNS_MIN {
                    label = headings.get(column).filter(|heading| !heading.is_empty());
                }
                column += 1;
            }
            _ => {}
        }

        labeled.push(event);
        if let Some(label) = label {
            labeled.extend([
                Event::InlineHtml("<span class=\"column\">".into()),
                Event::Text(format!("{label}: ").into()),
                Event::InlineHtml("</span>".into()),
            ]);
        }
    }
    labeled
}

#[cfg(test)]
mod tests {
    use pulldown_cmark::{Options, Parser};

    use super::*;

    #[test]
    fn only_cells_of_wide_tables_get_their_headings() {
        let markdown = "| a | `<b>` | c |\n|-|-|-|\n| 1 | 2 | 3 |\n\n| d | e |\n|-|-|\n| 4 | 5 |\n";
        let events = with_labels(Parser::new_ext(markdown, Options::ENABLE_TABLES).collect());
        let mut html = String::new();
        pulldown_cmark::html::push_html(&mut html, events.into_iter());

        assert!(
            html.contains(r#"<td>1</td><td><span class="column">&lt;b&gt;: </span>2</td>"#),
            "{html}"
        );
        assert!(html.contains("c: </span>3") && html.contains("<td>4</td><td>5</td>"), "{html}");
    }
}
