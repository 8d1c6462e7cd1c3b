//! Suggestions for a mistyped name.

/// The most similar of the `known` names, if `name` looks like a typing error of it.
pub fn closest<T: AsRef<str> + Ord>(name: &str, known: impl Iterator<Item = T>) -> Option<T> {
    let edits_max = match name.chars().count() {
        0 | 1 => 0,
        2..=5 => 1,
        _ => 2,
    };
    let name = name.to_lowercase();
    let candidates =
        known.filter(|it| it.as_ref().chars().count().abs_diff(name.chars().count()) <= edits_max);
    let rated = candidates.map(|it| (strsim::osa_distance(&name, &it.as_ref().to_lowercase()), it));
    let (edits, closest) = rated.min()?;
    (edits <= edits_max).then_some(closest)
}

/// A sentence for a region that differs from one of the `known` ones only in case.
pub fn region_in_other_case<'a>(
    region: &str,
    mut known: impl Iterator<Item = &'a str>,
) -> Option<String> {
    let other = known.find(|it| *it != region && it.eq_ignore_ascii_case(region))?;
    Some(format!(
        "the region {region} differs from {other} only in case, and counts as another region"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_names_get_a_suggestion_too() {
        for (name, expected) in
            [("lba", Some("lab")), ("h2", Some("hr")), ("Payrol", Some("payroll")), ("web", None)]
        {
            assert_eq!(closest(name, ["hr", "lab", "payroll"].into_iter()), expected);
        }
    }
}
