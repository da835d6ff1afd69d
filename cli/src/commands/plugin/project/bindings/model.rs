//! Reduces the JSON Schemas of a recipe to the types that all languages can express.
//!
//! A type can admit more than its schema. Alternative objects become one record, whose fields are
//! required only if all alternatives require them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::names::{one_line, pascal};

/// Beyond these limits a type is [`Type::Any`], because references can form cycles and multiply.
const DEPTH_MAX: usize = 32;
const STEPS_MAX: usize = 10_000;
const ALTERNATIVES_MAX: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Any,
    Null,
    Boolean,
    Signed,
    Unsigned,
    Number,
    String,
    List(Box<Self>),
    Map(Box<Self>),
    /// An index into [`Recipe::types`].
    Named(usize),
    /// Several kinds of values. [`Type::Null`] comes last.
    Union(Vec<Self>),
}

pub(super) enum Definition<'a> {
    Record(Vec<Field<'a>>),
    /// One of these strings.
    Choice(BTreeSet<&'a str>),
}

pub(super) struct Field<'a> {
    pub(super) name: &'a str,
    pub(super) summary: String,
    pub(super) value: Type,
    pub(super) is_required: bool,
}

pub(super) struct Operation<'a> {
    pub(super) name: &'a str,
    pub(super) summary: String,
    pub(super) arguments: Type,
    pub(super) reply: Type,
    pub(super) grants: bool,
}

pub(super) struct Recipe<'a> {
    pub(super) name: &'a str,
    /// The name and the version, for comments.
    pub(super) label: String,
    pub(super) operations: Vec<Operation<'a>>,
    /// The definitions, with names that need not be unique.
    pub(super) types: Vec<(String, Definition<'a>)>,
}

impl<'a> Recipe<'a> {
    pub(super) fn new(description: &'a Value) -> Self {
        let (mut types, mut operations) = (Vec::new(), Vec::new());
        for operation in elements(description.get("operations")) {
            let name = text(operation, "name");
            let mut read = |key: &str| {
                let root = operation.get(key).unwrap_or(&Value::Null);
                let mut reader = Reader {
                    root,
                    types: &mut types,
                    records: BTreeMap::new(),
                    collections: Vec::new(),
                    steps: 0,
                };
                reader.read(&[root], &(pascal(name) + &pascal(key)), 0)
            };
            operations.push(Operation {
                name,
                summary: one_line(text(operation, "summary")),
                arguments: read("arguments"),
                reply: read("reply"),
                grants: operation.get("grants") == Some(&Value::Bool(true)),
            });
        }
        for (name, _) in &mut types {
            if let Some(rest) = name.strip_prefix("ReleaseArgumentsOutcome") {
                *name = format!("Outcome{rest}");
            }
        }
        let name = text(description, "name");
        Self {
            name,
            label: one_line(&format!("{name} {}", text(description, "version"))),
            operations,
            types,
        }
    }

    /// Returns the fields of a record.
    pub(super) fn fields(&self, record: &Type) -> Option<&[Field<'a>]> {
        let Type::Named(index) = record else {
            return None;
        };
        match self.types.get(*index)? {
            (_, Definition::Record(fields)) => Some(fields),
            (_, Definition::Choice(_)) => None,
        }
    }

    /// Returns the type of a grant's outcome, if `release` declares one.
    pub(super) fn outcome(&self) -> Option<&Type> {
        let release = self.operations.iter().find(|it| it.name == "release")?;
        let mut fields = self.fields(&release.arguments)?.iter();
        let outcome = &fields.find(|field| field.name == "outcome")?.value;
        Some(outcome.nullable().unwrap_or(outcome))
    }
}

impl Type {
    /// Returns the other type, if this one is either that or null.
    pub(super) fn nullable(&self) -> Option<&Self> {
        match self {
            Self::Union(types) if matches!(types.as_slice(), [_, Self::Null]) => types.first(),
            _ => None,
        }
    }
}

fn text<'a>(object: &'a Value, key: &str) -> &'a str {
    object.get(key).and_then(Value::as_str).unwrap_or_default()
}

/// Returns the elements of an array, or any other value alone.
fn elements(value: Option<&Value>) -> &[Value] {
    match value {
        Some(Value::Array(values)) => values,
        Some(value) => std::slice::from_ref(value),
        None => &[],
    }
}

/// One form of a value: the schemas that all apply to it.
#[derive(Clone)]
struct Alternative<'a>(Vec<&'a Value>);

impl<'a> Alternative<'a> {
    fn all(&self, key: &str) -> Vec<&'a Value> {
        self.0.iter().filter_map(|part| part.get(key)).collect()
    }

    fn get(&self, key: &str) -> Option<&'a Value> {
        self.all(key).pop()
    }

    /// Returns the permitted values, if they are listed.
    fn values(&self) -> &'a [Value] {
        let only = self.get("const").map(std::slice::from_ref);
        only.unwrap_or_else(|| elements(self.get("enum")))
    }

    /// Returns the permitted values of the keyword `type`, or nothing if all are permitted.
    fn kinds(&self) -> Vec<&'a str> {
        let kind = |value: &Value| match value {
            Value::Null => "null",
            Value::Bool(_) => "boolean",
            Value::Number(number) if number.is_f64() => "number",
            Value::Number(_) => "integer",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
        };
        match elements(self.get("type")) {
            [] if self.get("properties").is_some() => vec!["object"],
            [] => self.values().iter().map(kind).collect(),
            kinds => kinds.iter().filter_map(Value::as_str).collect(),
        }
    }

    fn is_unsigned(&self) -> bool {
        let minimum = self.get("minimum").and_then(Value::as_f64);
        minimum.is_some_and(|minimum| minimum >= 0.0)
    }

    fn is_record(&self) -> bool {
        let is_closed = self.get("additionalProperties") == Some(&Value::Bool(false));
        self.get("patternProperties").is_none() && (is_closed || self.get("properties").is_some())
    }

    fn required(&self) -> Vec<&'a str> {
        let lists = self.all("required").into_iter();
        let names = lists.flat_map(|list| elements(Some(list)));
        names.filter_map(Value::as_str).collect()
    }
}

/// The identity of some schemas, by their addresses in the description.
type Places = Vec<*const Value>;

fn places(schemas: &[&Value]) -> Places {
    schemas.iter().copied().map(std::ptr::from_ref).collect()
}

/// The reader of one schema.
struct Reader<'a, 'b> {
    root: &'a Value,
    types: &'b mut Vec<(String, Definition<'a>)>,
    records: BTreeMap<Places, usize>,
    /// The lists and maps whose elements are being read.
    collections: Vec<Places>,
    steps: usize,
}

impl<'a> Reader<'a, '_> {
    /// Resolves references and combinations. Returns `None` beyond a limit.
    fn alternatives(&mut self, schema: &'a Value, depth: usize) -> Option<Vec<Alternative<'a>>> {
        self.steps += 1;
        if depth > DEPTH_MAX || self.steps > STEPS_MAX {
            return None;
        }
        let pointer = text(schema, "$ref").strip_prefix('#');
        let target = pointer.and_then(|pointer| self.root.pointer(pointer));
        let parts = target.into_iter().chain(elements(schema.get("allOf")));
        let choices = ["anyOf", "oneOf"].map(|key| elements(schema.get(key)));
        let choices = parts.map(std::slice::from_ref).chain(choices);
        let mut all = vec![Alternative(vec![schema])];
        for choice in choices.filter(|choice| !choice.is_empty()) {
            let mut product = Vec::new();
            for option in choice {
                for Alternative(more) in self.alternatives(option, depth + 1)? {
                    let joined = all.iter().map(|it| [it.0.as_slice(), &more].concat());
                    product.extend(joined.map(Alternative));
                    if product.len() > ALTERNATIVES_MAX {
                        return None;
                    }
                }
            }
            all = product;
        }
        Some(all)
    }

    /// Returns the type of the values that match any of the schemas.
    fn read(&mut self, schemas: &[&'a Value], name: &str, depth: usize) -> Type {
        let mut kinds = BTreeMap::<_, Vec<_>>::new();
        for schema in schemas {
            let Some(alternatives) = self.alternatives(schema, depth) else {
                return Type::Any;
            };
            for alternative in alternatives {
                if alternative.kinds().is_empty() {
                    return Type::Any;
                }
                for kind in alternative.kinds() {
                    kinds.entry(kind).or_default().push(alternative.clone());
                }
            }
        }
        if kinds.contains_key("number") {
            kinds.remove("integer");
        }
        let types = kinds.into_iter().map(|(kind, forms)| match kind {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "integer" if forms.iter().all(Alternative::is_unsigned) => Type::Unsigned,
            "integer" => Type::Signed,
            "number" => Type::Number,
            "string" if forms.iter().any(|form| form.values().is_empty()) => Type::String,
            "string" => self.choice(&forms, name),
            "array" => Type::List(self.element(&forms, "items", name, depth).into()),
            "object" if forms.iter().all(Alternative::is_record) => {
                self.record(&forms, name, depth)
            }
            "object" => Type::Map(
                self.element(&forms, "additionalProperties", name, depth)
                    .into(),
            ),
            _ => Type::Any,
        });
        let mut types = Vec::from_iter(types);
        types.sort_by_key(|it| *it == Type::Null);
        match types.len() {
            0 | 1 => types.pop().unwrap_or(Type::Any),
            _ => Type::Union(types),
        }
    }

    fn choice(&mut self, forms: &[Alternative<'a>], name: &str) -> Type {
        let values = forms.iter().flat_map(Alternative::values);
        let values = BTreeSet::from_iter(values.filter_map(Value::as_str));
        if values.is_empty() {
            return Type::String;
        }
        self.types
            .push((name.to_owned(), Definition::Choice(values)));
        Type::Named(self.types.len() - 1)
    }

    /// Returns the type of the elements of a list or a map, whose schema has this key.
    fn element(&mut self, forms: &[Alternative<'a>], key: &str, name: &str, depth: usize) -> Type {
        let mut schemas = Vec::new();
        for form in forms {
            let others = ["prefixItems", "properties", "patternProperties"];
            if form.get(key).is_none() || others.iter().any(|key| form.get(key).is_some()) {
                return Type::Any;
            }
            schemas.extend(elements(form.get(key)));
        }
        // Only a record has a name by which it can contain itself.
        if self.collections.contains(&places(&schemas)) {
            return Type::Any;
        }
        self.collections.push(places(&schemas));
        let element = self.read(&schemas, &format!("{name}Item"), depth + 1);
        self.collections.pop();
        element
    }

    fn record(&mut self, forms: &[Alternative<'a>], name: &str, depth: usize) -> Type {
        let all = |key| Vec::from_iter(forms.iter().flat_map(|form| form.all(key)));
        let identity = places(&[all("properties"), all("required")].concat());
        let index = *self.records.entry(identity).or_insert(self.types.len());
        if index < self.types.len() {
            return Type::Named(index);
        }
        self.types
            .push((name.to_owned(), Definition::Record(Vec::new())));
        let required = forms.iter().flat_map(Alternative::required);
        let mut properties = BTreeMap::from_iter(required.map(|key| (key, Vec::new())));
        let declared = all("properties").into_iter().filter_map(Value::as_object);
        for (key, schema) in declared.flatten() {
            properties.entry(key.as_str()).or_default().push(schema);
        }
        let fields = properties.into_iter().map(|(key, schemas)| Field {
            name: key,
            summary: one_line(schemas.first().map_or("", |it| text(it, "description"))),
            value: self.read(&schemas, &format!("{name}{}", pascal(key)), depth + 1),
            is_required: forms.iter().all(|form| form.required().contains(&key)),
        });
        let record = Definition::Record(fields.collect());
        if let Some((_, definition)) = self.types.get_mut(index) {
            *definition = record;
        }
        Type::Named(index)
    }
}
