//! What the chart's values say about the releases and their Secrets.

use muster_base::net::address::Address;
use muster_text::yaml::{self, Booleans, YamlError};
use serde_json::{Map, Value};

use super::VALUES;
use crate::output::Failure;

pub(super) struct Values(Value);

/// A Helm release. A group has one for each region.
pub(super) struct Release {
    /// The name of its `StatefulSet`, and the prefix of its Secrets.
    pub(super) name: String,
    pub(super) region: Option<String>,
}

impl Values {
    pub(super) fn parse(text: &str) -> Result<Values, Failure> {
        let invalid = |error: YamlError| {
            Failure::new(format!("{VALUES} is invalid")).cause(error.to_string())
        };
        // Like Helm, this reads `yes` and `on` as true.
        yaml::read(text, Booleans::Lenient, &|_, _| false).map(Values).map_err(invalid)
    }

    fn at(&self, path: &str) -> Option<&Value> {
        path.split('.').try_fold(&self.0, |value, key| value.get(key))
    }

    /// None if the value is missing or empty.
    pub(super) fn text(&self, path: &str) -> Option<&str> {
        self.at(path)?.as_str().filter(|text| !text.is_empty())
    }

    pub(super) fn is_on(&self, path: &str) -> bool {
        self.at(path) == Some(&Value::Bool(true))
    }

    /// The name or address at which clients reach the group, without a port.
    pub(super) fn host(&self) -> Option<String> {
        let address = Address::of_url(&format!("https://{}", self.text("identity.host")?))?;
        if let Address::Tcp { host, .. } = address { Some(host) } else { None }
    }

    pub(super) fn releases(&self) -> Vec<Release> {
        let name = self.text("fullnameOverride").unwrap_or("muster");
        let regions = self.at("group.regions").and_then(Value::as_object);
        let Some(regions) = regions.filter(|regions| !regions.is_empty()) else {
            return vec![Release { name: name.to_owned(), region: None }];
        };

        let release = |(region, entry): (&String, &Value)| Release {
            name: entry["name"].as_str().map_or_else(|| format!("{name}-{region}"), str::to_owned),
            region: Some(region.clone()),
        };
        regions.iter().map(release).collect()
    }
}

/// Sets a value in a document, and creates the maps above it.
pub(super) fn set(document: &mut Value, path: &[&str], value: Value) {
    let Some((key, rest)) = path.split_first() else {
        *document = value;
        return;
    };
    let mut map = if let Value::Object(map) = document.take() { map } else { Map::new() };
    set(map.entry(*key).or_insert(Value::Null), rest, value);
    *document = Value::Object(map);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switches_are_read_as_helm_reads_them() {
        for (written, is_on) in
            [("true", true), ("yes", true), ("True", true), ("false", false), ("off", false)]
        {
            let values =
                Values::parse(&format!("tls: {{certManager: {{enabled: {written}}}}}")).unwrap();
            assert_eq!(values.is_on("tls.certManager.enabled"), is_on, "{written}");
        }
    }
}
