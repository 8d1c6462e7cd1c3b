//! Filters and paths (RFC 7644, sections 3.4.2.2 and 3.5.2), and what they select.

use muster_text::case;
use serde_json::Value;

use super::schema::EXTERNAL_ID;
use super::{Object, field, items};

/// Such as `emails[type eq "work"].value`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path {
    /// An attribute of another schema than the two core ones keeps its URN.
    pub(super) attribute: String,
    pub(super) filter: Option<Box<Filter>>,
    pub(super) part: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    Equal,
    Contains,
    StartsWith,
    EndsWith,
    Greater,
    GreaterOrEqual,
    Less,
    LessOrEqual,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    Present(Path),
    /// Numbers and booleans are compared as texts.
    Compare(Path, Operator, String),
    Not(Box<Filter>),
    All(Vec<Filter>),
    Any(Vec<Filter>),
}

impl Path {
    pub(super) fn is(&self, attribute: &str) -> bool {
        self.attribute.eq_ignore_ascii_case(attribute)
    }

    /// Whether it names the attribute itself, or its sub-attribute `value`.
    fn is_value_of(&self, attribute: &str) -> bool {
        self.is(attribute)
            && self.part.as_ref().is_none_or(|part| part.eq_ignore_ascii_case("value"))
    }

    fn select<'a>(&self, object: &'a Object) -> Vec<&'a Value> {
        let mut values: Vec<&Value> =
            field(object, &self.attribute).into_iter().flat_map(items).collect();
        if let Some(filter) = &self.filter {
            values.retain(|value| value.as_object().is_some_and(|item| filter.matches(item)));
        }
        match &self.part {
            Some(part) => {
                values.into_iter().filter_map(|it| field(it.as_object()?, part)).collect()
            }
            None => values,
        }
    }
}

impl Operator {
    fn holds(self, stored: &str, given: &str) -> bool {
        match self {
            Operator::Equal => stored == given,
            Operator::Contains => stored.contains(given),
            Operator::StartsWith => stored.starts_with(given),
            Operator::EndsWith => stored.ends_with(given),
            Operator::Greater => stored > given,
            Operator::GreaterOrEqual => stored >= given,
            Operator::Less => stored < given,
            Operator::LessOrEqual => stored <= given,
        }
    }
}

/// A complex value is compared by its sub-attribute `value`.
fn comparable(value: &Value) -> String {
    let simple = value.get("value").unwrap_or(value);
    simple.as_str().map_or_else(|| simple.to_string(), str::to_owned)
}

impl Filter {
    pub fn matches(&self, object: &Object) -> bool {
        match self {
            Filter::Present(path) => !path.select(object).is_empty(),
            Filter::Compare(path, operator, given) => {
                let mut stored = path.select(object).into_iter().map(comparable);
                if path.is(EXTERNAL_ID) {
                    return stored.any(|stored| operator.holds(&stored, given));
                }
                let given = case::fold(given);
                stored.any(|stored| operator.holds(&case::fold(&stored), &given))
            }
            Filter::Not(filter) => !filter.matches(object),
            Filter::All(filters) => filters.iter().all(|filter| filter.matches(object)),
            Filter::Any(filters) => filters.iter().any(|filter| filter.matches(object)),
        }
    }

    /// A value that the attribute has in every match, so that an index can find the candidates.
    pub fn required_value(&self, attribute: &str) -> Option<&str> {
        match self {
            Filter::Compare(path, Operator::Equal, value) if path.is_value_of(attribute) => {
                Some(value)
            }
            Filter::Present(path) if path.is(attribute) => {
                path.filter.as_ref()?.required_value("value")
            }
            Filter::All(filters) => filters.iter().find_map(|it| it.required_value(attribute)),
            Filter::Compare(..) | Filter::Present(_) | Filter::Not(_) | Filter::Any(_) => None,
        }
    }

    /// How many conditions are about the attribute.
    pub fn uses_of(&self, attribute: &str) -> usize {
        match self {
            Filter::Present(path) | Filter::Compare(path, ..) => usize::from(path.is(attribute)),
            Filter::Not(filter) => filter.uses_of(attribute),
            Filter::All(filters) | Filter::Any(filters) => {
                filters.iter().map(|filter| filter.uses_of(attribute)).sum()
            }
        }
    }
}
