//! The fragments by which links refer to headings of the manual.

/// The anchor that GitHub gives a heading: `A node is dead` has `a-node-is-dead`.
pub fn heading_anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|it| it.is_alphanumeric() || " -_".contains(*it));
    kept.flat_map(char::to_lowercase).map(|it| if it == ' ' { '-' } else { it }).collect()
}
