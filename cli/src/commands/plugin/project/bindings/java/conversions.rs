//! Writes the private classes `Write` and `Read`, which convert arguments to JSON, and replies from
//! it. They use no reflection, and their methods for a type have the same name.

use super::super::layout::{block, listed};
use super::super::model::{Definition, Field, Role, Type, Width};
use super::super::names::uncapitalised;
use super::{Class, components, constants, quoted};

const WRITE: &str = include_str!("write.txt");
const READ: &str = include_str!("read.txt");

/// The means to convert one type.
enum Converter {
    /// The name of a method that converts a value.
    Method(String),
    /// An expression that returns a `Function`.
    Function(String),
}

fn owner(role: Role) -> &'static str {
    match role {
        Role::Arguments => "Write",
        Role::Reply => "Read",
    }
}

impl Class<'_> {
    fn select(&self, role: Role, value: &Type) -> Converter {
        let method = |name: &str| Converter::Method(name.to_owned());
        let around = |name: &str, inner| {
            let inner = self.converter(role, inner);
            Converter::Function(format!("{}.{name}({inner})", owner(role)))
        };
        match value {
            Type::Any | Type::Null => method("any"),
            Type::Boolean => method("bool"),
            Type::Signed(Width::Int32) | Type::Unsigned(Width::Int32) => method("int32"),
            Type::Unsigned(Width::Full) => method("uint64"),
            Type::Signed(_) | Type::Unsigned(_) => method("int64"),
            Type::Number => method("number"),
            Type::String => method("string"),
            Type::List(item) => around("list", item),
            Type::Map(item) => around("map", item),
            Type::Nullable(value) => around("nullable", value),
            Type::Named(_) => method(&uncapitalised(&self.boxed(value))),
        }
    }

    /// Returns a `Function` that converts values of a type.
    pub(super) fn converter(&self, role: Role, value: &Type) -> String {
        match self.select(role, value) {
            Converter::Method(name) => format!("{}::{name}", owner(role)),
            Converter::Function(function) => function,
        }
    }

    /// Returns an expression that converts the result of another.
    pub(super) fn converted(&self, role: Role, value: &Type, expression: &str) -> String {
        match self.select(role, value) {
            Converter::Method(name) => format!("{}.{name}({expression})", owner(role)),
            Converter::Function(function) => format!("{function}.apply({expression})"),
        }
    }

    /// Returns the class for one direction.
    pub(super) fn conversions(&self, role: Role) -> String {
        let all = self.types.iter().zip(&self.recipe.types);
        let own = all.filter(|(_, named)| named.role == role);
        let methods = own.map(|(name, named)| match role {
            Role::Arguments => self.writer(name, &named.definition),
            Role::Reply => self.reader(name, &named.definition),
        });
        let common = match role {
            Role::Arguments => WRITE,
            Role::Reply => READ,
        };
        let head = format!("private static final class {}", owner(role));
        block(&head, &Vec::from_iter(methods.chain([common.to_owned()])))
    }

    /// Returns the helper for a field, and its last argument.
    fn access(&self, role: Role, field: &Field) -> (&'static str, String) {
        match (field.is_required, role, &field.value) {
            // An absent value and null are both an empty `Optional`.
            (true, ..) | (_, Role::Reply, Type::Nullable(_)) => {
                ("required", self.converter(role, &field.value))
            }
            _ => ("optional", self.converter(role, field.value.without_null())),
        }
    }

    fn writer(&self, name: &str, definition: &Definition) -> String {
        let mut lines = Vec::new();
        match definition {
            Definition::Record(fields) => {
                lines.push("ObjectNode json = JSON.objectNode();\n".to_owned());
                for (component, field) in components(fields).iter().zip(fields) {
                    let (helper, writer) = self.access(Role::Arguments, field);
                    let value = format!("value.{component}()");
                    let arguments = ["json".to_owned(), quoted(field.name), value, writer];
                    lines.push(listed(helper, &arguments, ";\n"));
                }
                lines.push("return json;\n".to_owned());
            }
            Definition::Choice(values) => {
                lines.push("return string(switch (value) {\n".to_owned());
                for (constant, value) in constants(values.iter().copied()).iter().zip(values) {
                    lines.push(format!("  case {constant} -> {};\n", quoted(value)));
                }
                lines.push("});\n".to_owned());
            }
            Definition::Union(members) => {
                lines.push("return switch (value) {\n".to_owned());
                for member in members {
                    let (variant, _) = self.variant(member);
                    let json = self.converted(Role::Arguments, member, "it");
                    lines.push(format!("  case {name}.{variant}(var it) -> {json};\n"));
                }
                lines.push("};\n".to_owned());
            }
        }
        let head = format!("static JsonNode {}", uncapitalised(name));
        let head = listed(&head, &[format!("{name} value")], "");
        block(&head, &[lines.concat()])
    }

    fn reader(&self, name: &str, definition: &Definition) -> String {
        let mut lines = Vec::new();
        match definition {
            Definition::Record(fields) => {
                let arguments = Vec::from_iter(fields.iter().map(|field| {
                    let (helper, reader) = self.access(Role::Reply, field);
                    format!("{helper}(json, {}, {reader})", quoted(field.name))
                }));
                lines.push("expect(json.isObject(), \"an object\", json);\n".to_owned());
                lines.push(listed(&format!("return new {name}"), &arguments, ";\n"));
            }
            Definition::Choice(values) => {
                lines.push("return switch (string(json)) {\n".to_owned());
                for (constant, value) in constants(values.iter().copied()).iter().zip(values) {
                    lines.push(format!("  case {} -> {name}.{constant};\n", quoted(value)));
                }
                lines.push(format!(
                    "  default -> throw mismatch(\"{name}\", json);\n}};\n"
                ));
            }
            Definition::Union(members) => {
                for member in members {
                    let (variant, test) = self.variant(member);
                    let value = self.converted(Role::Reply, member, "json");
                    let body = format!("return new {name}.{variant}({value});");
                    lines.push(block(&format!("if (json.{test}())"), &[body]));
                }
                lines.push(format!("throw mismatch(\"{name}\", json);\n"));
            }
        }
        let head = format!("static {name} {}(JsonNode json)", uncapitalised(name));
        block(&head, &[lines.concat()])
    }
}
