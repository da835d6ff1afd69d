//! Derives JSON Schemas from types.

use schemars::JsonSchema;
use schemars::r#gen::{SchemaGenerator, SchemaSettings};
use schemars::schema::{InstanceType, Schema, SchemaObject};
use schemars::visit::{Visitor, visit_schema_object};
use serde_json::Value;

use crate::fair_queue::MaxWait;

/// Returns the JSON Schema of a type that derives `JsonSchema` of `schemars` 0.8, as in
/// `.takes(schema::<Add>())`. Only recursive types get references. Needs the feature `schemas`.
#[must_use]
pub fn schema<T: JsonSchema + ?Sized>() -> Value {
    let settings = SchemaSettings::draft2019_09().with(|it| it.inline_subschemas = true);
    let mut root = settings.into_generator().into_root_schema_for::<T>();
    OptionalEnums.visit_root_schema(&mut root);
    // A schema can always be serialised.
    serde_json::to_value(root).unwrap_or_default()
}

impl JsonSchema for MaxWait {
    fn schema_name() -> String {
        "MaxWait".to_owned()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        Option::<u64>::json_schema(generator)
    }
}

/// For an `Option` of an inlined enum, `schemars` adds null to the types, but not to the values.
struct OptionalEnums;

impl Visitor for OptionalEnums {
    fn visit_schema_object(&mut self, schema: &mut SchemaObject) {
        if let (Some(types), Some(values)) = (&schema.instance_type, &mut schema.enum_values)
            && types.contains(&InstanceType::Null)
            && !values.contains(&Value::Null)
        {
            values.push(Value::Null);
        }
        visit_schema_object(self, schema);
    }
}
