//! What JSON can say and protobuf cannot: a field that is given twice, and a list that is explicitly empty.

use std::collections::BTreeSet;
use std::fmt;

use prost_reflect::{DynamicMessage, FieldDescriptor, ReflectMessage as _, Value};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// JSON without its scalars. No object has a key twice.
pub(super) enum Shape {
    Scalar,
    List(Vec<Shape>),
    Object(Vec<(String, Shape)>),
}

impl Shape {
    /// Makes the `message` that was parsed from this JSON mean what the JSON says.
    pub(super) fn resolve(&self, message: &mut DynamicMessage) -> Result<(), String> {
        let Shape::Object(entries) = self else { return Ok(()) };
        let descriptor = message.descriptor();
        // The JSON of the well-known types does not consist of their fields.
        if descriptor.package_name() == "google.protobuf" {
            return Ok(());
        }

        let mut seen = BTreeSet::new();
        for (key, shape) in entries {
            let field = descriptor
                .get_field_by_json_name(key)
                .or_else(|| descriptor.get_field_by_name(key));
            let Some(field) = field else { continue };
            if !seen.insert(field.number()) {
                return Err(format!("the field {} is given twice", field.json_name()));
            }

            if message.has_field(&field) {
                shape.resolve_value(message.get_field_mut(&field))?;
            } else if matches!(shape, Shape::List(_)) {
                resolve_empty_list(message, &field)?;
            }
        }
        Ok(())
    }

    fn resolve_value(&self, value: &mut Value) -> Result<(), String> {
        match (self, value) {
            (_, Value::Message(inner)) => self.resolve(inner),
            (Shape::List(shapes), Value::List(items)) => {
                shapes.iter().zip(items).try_for_each(|(shape, item)| shape.resolve_value(item))
            }
            _ => Ok(()),
        }
    }

    /// Levels of objects and lists.
    pub(super) fn depth(&self) -> usize {
        match self {
            Shape::Scalar => 0,
            Shape::List(items) => 1 + items.iter().map(Shape::depth).max().unwrap_or(0),
            Shape::Object(entries) => {
                1 + entries.iter().map(|(_, inner)| inner.depth()).max().unwrap_or(0)
            }
        }
    }
}

/// A missing list selects all clusters, but an explicitly empty list must select none.
fn resolve_empty_list(message: &mut DynamicMessage, field: &FieldDescriptor) -> Result<(), String> {
    match field.full_name() {
        "muster.v1.ClusterFilter.ids" => {
            // No cluster has the empty ID.
            message.set_field(field, Value::List(vec![Value::String(String::new())]));
            Ok(())
        }
        "muster.v1.MaintenanceWindow.clusters" if !has_selector(message) => {
            Err("the empty list selects no cluster, so no maintenance was started".to_owned())
        }
        _ => Ok(()),
    }
}

fn has_selector(window: &DynamicMessage) -> bool {
    let selector = window.get_field_by_name("selector");
    let Some(text) = selector.as_deref().and_then(Value::as_str) else { return false };
    text.split(',').any(|requirement| !requirement.trim().is_empty())
}

impl<'de> Deserialize<'de> for Shape {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Shape, D::Error> {
        deserializer.deserialize_any(ShapeVisitor)
    }
}

struct ShapeVisitor;

macro_rules! scalars {
    ($($method:ident($($type:ty)?)),*) => {
        $(fn $method<E>(self $(, _: $type)?) -> Result<Shape, E> { Ok(Shape::Scalar) })*
    };
}

impl<'de> Visitor<'de> for ShapeVisitor {
    type Value = Shape;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    scalars!(
        visit_unit(),
        visit_bool(bool),
        visit_i64(i64),
        visit_u64(u64),
        visit_f64(f64),
        visit_str(&str)
    );

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Shape, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose())
            .collect::<Result<_, _>>()
            .map(Shape::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Shape, A::Error> {
        let mut entries = Vec::new();
        let mut keys = BTreeSet::new();
        while let Some((key, shape)) = map.next_entry::<String, Shape>()? {
            if !keys.insert(key.clone()) {
                return Err(A::Error::custom(format_args!("the field {key:.64} is given twice")));
            }
            entries.push((key, shape));
        }
        Ok(Shape::Object(entries))
    }
}
