//! Reduces the JSON Schemas of a recipe to the types that all languages can express.
//!
//! A type can admit more than its schema. Alternative objects become one record, whose fields are
//! required only if all alternatives require them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::names::{Scope, one_line, pascal};

/// Beyond these limits a type is [`Type::Any`], because references can form cycles and multiply.
const DEPTH_MAX: usize = 32;
const STEPS_MAX: usize = 10_000;
const ALTERNATIVES_MAX: usize = 1000;

/// 2^53 - 1.
const EXACT_DOUBLE_MAX: f64 = 9_007_199_254_740_991.0;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Any,
    Null,
    Boolean,
    Signed(Width),
    Unsigned(Width),
    Number,
    String,
    List(Box<Self>),
    Map(Box<Self>),
    /// An index into [`Recipe::types`].
    Named(usize),
    Nullable(Box<Self>),
}

/// The smallest kind of variable that holds all values of an integer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Width {
    /// A signed integer of 32 bits.
    Int32,
    /// A floating-point number of 64 bits, which is exact below 2^53.
    Double,
    Full,
}

/// The direction in which the values of a type travel. No type serves both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Arguments,
    Reply,
}

pub(super) struct Named<'a> {
    /// A name that need not be unique.
    name: String,
    pub(super) role: Role,
    pub(super) definition: Definition<'a>,
}

pub(super) enum Definition<'a> {
    Record(Vec<Field<'a>>),
    /// One of these strings.
    Choice(BTreeSet<&'a str>),
    /// Several kinds of JSON values, with one type for each kind. None of them is null.
    Union(Vec<Type>),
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
    pub(super) types: Vec<Named<'a>>,
}

impl<'a> Recipe<'a> {
    pub(super) fn new(description: &'a Value) -> Self {
        let (mut types, mut operations) = (Vec::new(), Vec::new());
        for operation in elements(description.get("operations")) {
            let name = text(operation, "name");
            let mut read = |key: &str, role| {
                let root = operation.get(key).unwrap_or(&Value::Null);
                let mut reader = Reader {
                    root,
                    role,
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
                arguments: read("arguments", Role::Arguments),
                reply: read("reply", Role::Reply),
                grants: operation.get("grants") == Some(&Value::Bool(true)),
            });
        }
        for Named { name, .. } in &mut types {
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

    /// Returns the name of the client, for the languages in which callers import single names.
    pub(super) fn class_name(&self) -> String {
        format!("{}Client", pascal(self.name))
    }

    /// Takes an identifier for each of [`Self::types`].
    ///
    /// Each has the word `Arguments`, `Reply` or `Outcome`, so it is no keyword or standard type.
    pub(super) fn type_names(&self, scope: &mut Scope) -> Vec<String> {
        scope.take_all(self.types.iter().map(|it| it.name.as_str()), pascal)
    }

    /// Takes an identifier for each of [`Self::operations`].
    pub(super) fn method_names(&self, scope: &mut Scope, case: fn(&str) -> String) -> Vec<String> {
        scope.take_all(self.operations.iter().map(|it| it.name), case)
    }

    pub(super) fn definition(&self, value: &Type) -> Option<&Definition<'a>> {
        match value {
            Type::Named(index) => Some(&self.types.get(*index)?.definition),
            _ => None,
        }
    }

    /// Returns the fields of a record.
    pub(super) fn fields(&self, record: &Type) -> Option<&[Field<'a>]> {
        match self.definition(record)? {
            Definition::Record(fields) => Some(fields),
            Definition::Choice(_) | Definition::Union(_) => None,
        }
    }

    /// Returns whether an operation has a parameter for its arguments.
    pub(super) fn takes_arguments(&self, operation: &Operation) -> bool {
        !matches!(self.fields(&operation.arguments), Some([]))
    }

    pub(super) fn has_grants(&self) -> bool {
        self.operations.iter().any(|operation| operation.grants)
    }

    /// Returns the type of a grant's outcome, if `release` declares one.
    pub(super) fn outcome(&self) -> Option<&Type> {
        let release = self.operations.iter().find(|it| it.name == "release")?;
        let mut fields = self.fields(&release.arguments)?.iter();
        let outcome = &fields.find(|field| field.name == "outcome")?.value;
        Some(outcome.without_null())
    }
}

impl Type {
    pub(super) fn without_null(&self) -> &Self {
        match self {
            Self::Nullable(value) => value,
            value => value,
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

    fn width(&self) -> Width {
        let bound = |key| self.get(key).and_then(Value::as_f64);
        let bounds = bound("minimum").zip(bound("maximum"));
        let fits = |least, most| bounds.is_some_and(|(min, max)| least <= min && max <= most);
        match self.get("format").and_then(Value::as_str) {
            Some("int8" | "uint8" | "int16" | "uint16" | "int32") => Width::Int32,
            _ if fits(i32::MIN.into(), i32::MAX.into()) => Width::Int32,
            Some("uint32") => Width::Double,
            _ if fits(-EXACT_DOUBLE_MAX, EXACT_DOUBLE_MAX) => Width::Double,
            _ => Width::Full,
        }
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

fn integer(forms: &[Alternative]) -> Type {
    let width = forms.iter().map(Alternative::width).max();
    let width = width.unwrap_or(Width::Full);
    match forms.iter().all(Alternative::is_unsigned) {
        true => Type::Unsigned(width),
        false => Type::Signed(width),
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
    role: Role,
    types: &'b mut Vec<Named<'a>>,
    /// Each key lists the forms separately, because `allOf` and `oneOf` can have the same parts.
    records: BTreeMap<Vec<Places>, usize>,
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
        let is_nullable = kinds.remove("null").is_some();
        let types = kinds.into_iter().map(|(kind, forms)| match kind {
            "boolean" => Type::Boolean,
            "integer" => integer(&forms),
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
        let value = match types.len() {
            0 | 1 => types.pop(),
            _ => Some(self.define(&format!("{name}Union"), Definition::Union(types))),
        };
        match (value, is_nullable) {
            (Some(value), true) => Type::Nullable(value.into()),
            (Some(value), false) => value,
            (None, true) => Type::Null,
            (None, false) => Type::Any,
        }
    }

    fn define(&mut self, name: &str, definition: Definition<'a>) -> Type {
        self.types.push(Named {
            name: name.to_owned(),
            role: self.role,
            definition,
        });
        Type::Named(self.types.len() - 1)
    }

    fn choice(&mut self, forms: &[Alternative<'a>], name: &str) -> Type {
        let values = forms.iter().flat_map(Alternative::values);
        let values = BTreeSet::from_iter(values.filter_map(Value::as_str));
        if values.is_empty() {
            return Type::String;
        }
        self.define(name, Definition::Choice(values))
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
        let parts =
            |form: &Alternative| places(&[form.all("properties"), form.all("required")].concat());
        let mut identity = Vec::from_iter(forms.iter().map(parts));
        identity.dedup();
        let index = *self.records.entry(identity).or_insert(self.types.len());
        if index < self.types.len() {
            return Type::Named(index);
        }
        self.define(name, Definition::Record(Vec::new()));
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
        if let Some(named) = self.types.get_mut(index) {
            named.definition = record;
        }
        Type::Named(index)
    }
}
