//! The flags `--region`, `--tier` and `--label` of commands that select clusters. Each is a short
//! form of a condition in a selector.

use clap::Args;
use muster_state::selector::{REGION, TIER, is_label_value, without_key};

// Not doc comments: clap would print them as descriptions of the commands.

#[derive(Debug, Default, Args)]
pub(crate) struct RegionFlag {
    /// Only clusters in these regions, such as `eu,us`.
    #[arg(long, value_delimiter = ',', value_parser = parse_value)]
    region: Vec<String>,
}

#[derive(Debug, Default, Args)]
pub(crate) struct TierFlag {
    /// Only clusters of these tiers.
    #[arg(long, value_delimiter = ',', value_parser = parse_value)]
    tier: Vec<String>,
}

#[derive(Debug, Default, Args)]
pub(crate) struct LabelFlag {
    /// Only clusters with this label. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = parse_label)]
    label: Vec<(String, String)>,
}

#[derive(Debug, Default, Args)]
pub(crate) struct AttributeFlags {
    #[command(flatten)]
    regions: RegionFlag,
    #[command(flatten)]
    tiers: TierFlag,
    #[command(flatten)]
    labels: LabelFlag,
}

/// A key must have one of the values.
pub(crate) struct Condition<'a> {
    key: &'a str,
    values: &'a [String],
}

impl TierFlag {
    pub(crate) fn condition(&self) -> Option<Condition<'_>> {
        Condition::new(TIER, &self.tier)
    }
}

impl LabelFlag {
    pub(crate) fn conditions(&self) -> Vec<Condition<'_>> {
        self.label
            .iter()
            .map(|(key, value)| Condition { key, values: std::slice::from_ref(value) })
            .collect()
    }
}

impl AttributeFlags {
    pub(crate) fn conditions(&self) -> Vec<Condition<'_>> {
        let mut conditions = Vec::from_iter(Condition::new(REGION, &self.regions.region));
        conditions.extend(self.tiers.condition());
        conditions.extend(self.labels.conditions());
        conditions
    }

    pub(crate) fn has_region(&self) -> bool {
        !self.regions.region.is_empty()
    }
}

impl<'a> Condition<'a> {
    fn new(key: &'a str, values: &'a [String]) -> Option<Condition<'a>> {
        (!values.is_empty()).then_some(Condition { key, values })
    }

    fn text(&self) -> String {
        match self.values {
            [value] => format!("{}={value}", self.key),
            values => format!("{} in ({})", self.key, values.join(",")),
        }
    }
}

/// The selector of a command; `None` if it has none of the flags. A `given` selector replaces the
/// `stored` one. The conditions alone replace only what that says about their keys.
pub(crate) fn selector(
    conditions: &[Condition<'_>],
    given: Option<&str>,
    stored: &str,
) -> Option<String> {
    let rest = match given {
        Some(given) => given.to_owned(),
        None if conditions.is_empty() => return None,
        None => conditions.iter().fold(stored.to_owned(), |rest, it| without_key(&rest, it.key)),
    };

    let mut parts: Vec<String> = conditions.iter().map(Condition::text).collect();
    if !rest.is_empty() {
        parts.push(rest);
    }
    Some(parts.join(","))
}

/// A value becomes a part of a selector, so it must not contain the syntax of one.
fn parse_value(text: &str) -> Result<String, &'static str> {
    let value = text.trim();
    if value.is_empty() || !is_label_value(value) {
        return Err("must be a plain name, such as eu-west or production");
    }
    Ok(value.to_owned())
}

fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    let wrong = "must be like team=data; --selector takes other conditions";
    let (key, value) = text.split_once('=').ok_or(wrong)?;
    if key.split('/').any(|part| parse_value(part).is_err()) {
        return Err(wrong);
    }
    Ok((key.trim().to_owned(), parse_value(value)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_replaces_only_the_conditions_about_its_key() {
        let regions = ["eu", " us"].map(|text| parse_value(text).unwrap());
        let both = Vec::from_iter(Condition::new(REGION, &regions));
        assert_eq!(selector(&both, None, "region=ap,a=b").unwrap(), "region in (eu,us),a=b");
        assert_eq!(selector(&both, Some("c=d"), "a=b").unwrap(), "region in (eu,us),c=d");
        assert_eq!(selector(&[], Some(""), "a=b").unwrap(), "");
        assert_eq!(selector(&[], None, "a=b"), None);
    }

    #[test]
    fn a_value_has_no_syntax_of_selectors() {
        for text in ["", "eu)", "team=data", "!eu"] {
            assert!(parse_value(text).is_err(), "{text}");
        }
        for text in ["team", "team!=data", "=data"] {
            assert!(parse_label(text).is_err(), "{text}");
        }
    }
}
