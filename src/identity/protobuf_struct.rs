//! Converts between JSON objects and `google.protobuf.Struct`.

use prost_types::value::Kind;
use prost_types::{ListValue, Struct, Value};
use serde_json::{Map, Number, Value as Json};

/// Integers stay integers, although protobuf has only floating-point numbers. NaN and infinity
/// become `null`.
pub fn to_json(given: &Struct) -> Json {
    let fields = given.fields.iter().map(|(key, value)| (key.clone(), value_to_json(value)));
    Json::Object(fields.collect())
}

pub fn from_json(object: Map<String, Json>) -> Struct {
    let fields = object.into_iter().map(|(key, value)| (key, value_from_json(value)));
    Struct { fields: fields.collect() }
}

fn value_to_json(value: &Value) -> Json {
    match &value.kind {
        None | Some(Kind::NullValue(_)) => Json::Null,
        Some(Kind::BoolValue(it)) => Json::Bool(*it),
        Some(Kind::NumberValue(it)) => number(*it).map_or(Json::Null, Json::Number),
        Some(Kind::StringValue(it)) => Json::String(it.clone()),
        Some(Kind::ListValue(it)) => it.values.iter().map(value_to_json).collect(),
        Some(Kind::StructValue(it)) => to_json(it),
    }
}

/// Below 2^53, floating-point numbers represent integers exactly.
fn number(given: f64) -> Option<Number> {
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
    if given.fract() == 0.0 && given.abs() < EXACT_MAX {
        return given.to_string().parse::<i64>().ok().map(Number::from);
    }
    Number::from_f64(given)
}

fn value_from_json(value: Json) -> Value {
    let kind = match value {
        Json::Null => Kind::NullValue(0),
        Json::Bool(it) => Kind::BoolValue(it),
        Json::Number(it) => Kind::NumberValue(it.as_f64().unwrap_or_default()),
        Json::String(it) => Kind::StringValue(it),
        Json::Array(items) => {
            let values = items.into_iter().map(value_from_json).collect();
            Kind::ListValue(ListValue { values })
        }
        Json::Object(object) => Kind::StructValue(from_json(object)),
    };
    Value { kind: Some(kind) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn objects_survive_a_round_trip() {
        let given = json!({"a": 1234, "b": [true, null, "x", 1.5], "c": {"d": {}}, "e": -7});
        let Json::Object(object) = given.clone() else { panic!("no object") };
        assert_eq!(to_json(&from_json(object)), given);
    }

    #[test]
    fn whole_numbers_become_integers() {
        let shown = |it: f64| number(it).map(|it| it.to_string());
        assert_eq!(shown(1_234_567_890_123.0).as_deref(), Some("1234567890123"));
        assert_eq!(shown(-0.0).as_deref(), Some("0"));
        assert_eq!(shown(1e300).as_deref(), Some("1e+300"));
        assert_eq!(shown(f64::NAN), None);
    }
}
