//! The parameters of a request that returns resources: the filter, the page and the attributes.

use serde_json::Value;

use super::filter::{Filter, Path};
use super::parser::{parse_filter, parse_path};
use super::{Object, ScimError, field, items};

pub(super) const PAGE_MAX: usize = 1000;
const PAGE_DEFAULT: usize = 100;
const SELECTED_MAX: usize = 100;
const ALWAYS_RETURNED: [&str; 2] = ["id", "schemas"];

#[derive(Clone, Debug)]
pub struct Query {
    pub filter: Option<Filter>,
    /// Counts from 1.
    pub start_index: usize,
    pub count: usize,
    /// Empty = all.
    included: Vec<Path>,
    excluded: Vec<Path>,
}

impl Query {
    pub fn from_url(query: &str) -> Result<Query, ScimError> {
        let pairs = url::form_urlencoded::parse(query.as_bytes());
        let pairs = pairs.filter(|(_, value)| !value.is_empty());
        Query::new(&pairs.map(|(name, value)| (name.into_owned(), value.into())).collect())
    }

    /// Reads the parameters of a URL, or the body of a request to `.search`.
    pub fn new(parameters: &Object) -> Result<Query, ScimError> {
        let filter = field(parameters, "filter").map(|filter| filter.as_str().unwrap_or_default());
        Ok(Query {
            filter: filter.map(parse_filter).transpose()?,
            start_index: number(parameters, "startIndex")?.unwrap_or(1).max(1),
            count: number(parameters, "count")?.unwrap_or(PAGE_DEFAULT).min(PAGE_MAX),
            included: paths(parameters, "attributes")?,
            excluded: paths(parameters, "excludedAttributes")?,
        })
    }

    /// Whether the response has the attribute, or a part of it.
    pub fn returns(&self, attribute: &str) -> bool {
        let is_included =
            self.included.is_empty() || self.included.iter().any(|it| it.is(attribute));
        let is_excluded = self.excluded.iter().any(|it| it.is(attribute) && it.part.is_none());
        ALWAYS_RETURNED.contains(&attribute) || (is_included && !is_excluded)
    }

    fn returns_part(&self, attribute: &str, part: &str) -> bool {
        let covers = |path: &Path| {
            path.is(attribute)
                && path.part.as_ref().is_none_or(|own| own.eq_ignore_ascii_case(part))
        };
        (self.included.is_empty() || self.included.iter().any(covers))
            && !self.excluded.iter().any(covers)
    }

    /// Drops the attributes that the client does not want.
    pub fn select(&self, mut resource: Object) -> Value {
        resource.retain(|attribute, _| self.returns(attribute));
        for (attribute, value) in &mut resource {
            let values = if let Value::Array(list) = value {
                list.as_mut_slice()
            } else {
                std::slice::from_mut(value)
            };
            for object in values.iter_mut().filter_map(Value::as_object_mut) {
                object.retain(|part, _| self.returns_part(attribute, part));
            }
        }
        Value::Object(resource)
    }
}

/// A negative number counts as 0.
fn number(parameters: &Object, name: &str) -> Result<Option<usize>, ScimError> {
    let Some(value) = field(parameters, name) else { return Ok(None) };
    let number = value.as_i64().or_else(|| value.as_str()?.parse().ok());
    let number =
        number.ok_or_else(|| ScimError::invalid_value(format!("{name} must be an integer")))?;
    Ok(Some(usize::try_from(number).unwrap_or(0)))
}

fn paths(parameters: &Object, name: &str) -> Result<Vec<Path>, ScimError> {
    let lists = field(parameters, name).into_iter().flat_map(items).filter_map(Value::as_str);
    let names = lists.flat_map(|list| list.split_terminator(','));
    if names.clone().nth(SELECTED_MAX).is_some() {
        return Err(ScimError::invalid_value(format!("{name} has more than {SELECTED_MAX} names")));
    }
    names.map(parse_path).collect()
}
