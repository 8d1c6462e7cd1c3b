//! Reads YAML without a Rust type, and keeps the values of text fields as they are written. Without
//! a type, YAML reads `00123456`, `1e3`, `0x1F`, `1.10` and `true` as numbers and booleans.

use std::marker::PhantomData;
use std::{fmt, iter};

use serde::Deserialize as _;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use serde_saphyr::{Error, NonFiniteFloatPolicy, Options};

/// The words that are booleans outside of text fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Booleans {
    /// Only `true` and `false`.
    Strict,
    /// Also `yes`, `no`, `on`, `off`, `y` and `n`, as in YAML 1.1.
    Lenient,
}

/// Decides whether a number or a boolean is the value of a text field. It gets the keys that lead to
/// the value, without the positions in lists, and the value.
pub type IsText<'a> = &'a dyn Fn(&[String], &Value) -> bool;

/// What [`options`] makes of numbers that JSON does not have, such as `12e4567`.
const NON_FINITE: [&str; 3] = [".inf", "-.inf", ".nan"];

/// The options with which [`read`] parses.
pub fn options(booleans: Booleans) -> Options {
    serde_saphyr::options! {
        strict_booleans: booleans == Booleans::Strict,
        non_finite_float_policy: NonFiniteFloatPolicy::AsString,
    }
}

/// Parses YAML or JSON.
pub fn read(text: &str, booleans: Booleans, is_text: IsText<'_>) -> Result<Value, Error> {
    // Tabs are valid in JSON, but not in YAML.
    let parse = |options| {
        serde_json::from_str(text).or_else(|_| {
            serde_saphyr::with_deserializer_from_str_with_options(text, options, |yaml| {
                Untyped.deserialize(yaml)
            })
        })
    };
    // The first pass finds the scalars, which the second pass can then request as strings.
    let mut value: Value = parse(options(booleans))?;
    let restored =
        serde_saphyr::with_deserializer_from_str_with_options(text, options(booleans), |yaml| {
            RestoreText { value: &mut value, path: &mut Vec::new(), is_text }.deserialize(yaml)
        });
    match restored {
        Ok(()) => Ok(value),
        // JSON that is not YAML, or a tag such as `!!int` in a text field: the types stay.
        Err(_) => parse(serde_saphyr::options! { strict_booleans: booleans == Booleans::Strict }),
    }
}

/// Reads a `Value`, which by itself refuses integers of more than 64 bits, such as Google's IDs.
struct Untyped;

impl<'de> DeserializeSeed<'de> for Untyped {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, yaml: D) -> Result<Value, D::Error> {
        yaml.deserialize_any(self)
    }
}

#[expect(clippy::as_conversions, clippy::cast_precision_loss, reason = "text fields are restored")]
impl<'de> Visitor<'de> for Untyped {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i128<E>(self, value: i128) -> Result<Value, E> {
        Ok((value as f64).into())
    }

    fn visit_u128<E>(self, value: u128) -> Result<Value, E> {
        Ok((value as f64).into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        iter::from_fn(|| items.next_element_seed(Untyped).transpose()).collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        iter::from_fn(|| entries.next_entry_seed(PhantomData::<String>, Untyped).transpose())
            .collect()
    }
}

/// Replaces the scalars of the text fields in `value` by their text in the document.
struct RestoreText<'a> {
    value: &'a mut Value,
    path: &'a mut Vec<String>,
    is_text: IsText<'a>,
}

impl<'de> DeserializeSeed<'de> for RestoreText<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, yaml: D) -> Result<(), D::Error> {
        let is_text = match &*self.value {
            Value::Array(_) | Value::Object(_) => return yaml.deserialize_any(self),
            Value::Bool(_) | Value::Number(_) => (self.is_text)(self.path, self.value),
            Value::String(text) => NON_FINITE.contains(&text.as_str()),
            Value::Null => false,
        };
        if is_text {
            *self.value = Value::String(String::deserialize(yaml)?);
        } else {
            IgnoredAny::deserialize(yaml)?;
        }
        Ok(())
    }
}

impl<'de> Visitor<'de> for RestoreText<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list or a map")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let RestoreText { value, path, is_text } = self;
        for value in value.as_array_mut().into_iter().flatten() {
            items.next_element_seed(RestoreText { value, path, is_text })?;
        }
        items.next_element::<IgnoredAny>().map(drop)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let RestoreText { value, path, is_text } = self;
        let mut none = Map::new();
        let map = value.as_object_mut().unwrap_or(&mut none);
        while let Some(key) = entries.next_key::<String>()? {
            let mut missing = Value::Null;
            let value = map.get_mut(&key).unwrap_or(&mut missing);
            path.push(key);
            entries.next_value_seed(RestoreText { value, path, is_text })?;
            path.pop();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Fields named `text` are text fields.
    fn parse(text: &str) -> Result<Value, Error> {
        read(text, Booleans::Lenient, &|path, _| path.last().is_some_and(|key| key == "text"))
    }

    #[test]
    fn text_fields_keep_their_text() {
        let scalars = "00123456 1e3 0x1F 0o17 1.10 true False no -0 +1 1_000 .5 12e4567 .NaN \
                       123456789012345678901234567890 -12345678901234567890 0xFFFFFFFFFFFFFFFFF";
        for scalar in scalars.split(' ') {
            let yaml = format!("a:\n- text: {scalar} # comment\n- {{text: [{scalar}]}}\n");
            let expected = json!({"a": [{"text": scalar}, {"text": [scalar]}]});
            assert_eq!(parse(&yaml).unwrap(), expected);
        }
        assert_eq!(parse(r#"{"text": 1.10}"#).unwrap(), json!({"text": "1.10"}));
    }

    #[test]
    fn other_fields_and_null_keep_their_type() {
        let read = parse("{a: 0x1F, b: yes, c: !!int 5, d: [], e: {}, 7: {text: ~}, text: 07}");
        let expected = json!({"a": 31, "b": true, "c": 5, "d": [], "e": {}, "7": {"text": null}, "text": "07"});
        assert_eq!(read.unwrap(), expected);
        assert_eq!(parse("# nothing").unwrap(), Value::Null);
    }

    #[test]
    fn aliases_and_merged_maps_keep_their_text() {
        let read = parse("a: &n 0x1F\nb: &m {text: *n}\nc: {<<: *m, d: 1}\n").unwrap();
        assert_eq!(read, json!({"a": 31, "b": {"text": "0x1F"}, "c": {"text": "0x1F", "d": 1}}));
    }

    #[test]
    fn a_number_is_never_replaced_by_another_text() {
        assert_eq!(parse("text: !!int 5").unwrap(), json!({"text": 5}));
        assert!(parse("a: {text: !!int 5}\ntext: 12e4567").is_err());
    }
}
