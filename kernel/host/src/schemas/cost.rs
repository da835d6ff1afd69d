//! Limits the work that a team's schema causes. The library cannot be interrupted, so its steps are
//! counted in advance, as if every branch applied. A step takes less than a microsecond.

use std::collections::BTreeMap;

use regex::RegexBuilder;
use serde_json::Value;

/// The steps of one check, and those of compiling a schema.
pub(super) const STEPS_MAX: usize = 100_000;
/// The subschemas of a schema, and the items of each list. Compiling compares them with each other.
const PARTS_MAX: usize = 1_000;
/// The length of the JSON Pointer to a subschema.
const POINTER_BYTES_MAX: usize = 512;
/// The levels of subschemas. Through references, a check can go twice as deep.
const DEPTH_MAX: usize = 32;
const PATTERNS_MAX: usize = 16;
const PATTERN_BYTES_MAX: usize = 256;
/// The size of a compiled pattern for which each byte of text takes a step.
const PATTERN_UNIT_BYTES: usize = 2048;
/// The steps for compiling a subschema, or a unit of a pattern.
const COMPILE_STEPS: usize = 50;
/// The steps for compiling an escape in a pattern, which can stand for a large class.
const ESCAPE_STEPS: usize = 200;
/// The bytes that a step can compare or copy.
const STEP_BYTES: usize = 32;

/// The subschemas of a schema. The first is the root.
#[derive(Debug)]
pub(super) struct Cost {
    parts: Vec<Part>,
    pub(super) steps_to_compile: usize,
}

#[derive(Debug, Default)]
struct Part {
    /// The steps for any value.
    steps: usize,
    /// The further steps for each byte of a string or a key.
    steps_per_byte: usize,
    compares_items: bool,
    /// The parts for the value itself, for all its children, for its keys, and for one property.
    same: Vec<usize>,
    children: Vec<usize>,
    keys: Vec<usize>,
    properties: BTreeMap<String, usize>,
}

impl Cost {
    /// Fails for a schema that is expensive to compile, or whose steps cannot be counted.
    pub(super) fn new(schema: &Value) -> Result<Self, String> {
        let mut reader = Reader::default();
        reader.read(schema, "#", 0)?;
        for (from, reference) in reader.references {
            // The library decodes other characters, and could find another part.
            let is_plain = |c: char| c.is_alphanumeric() || "#/$~._-".contains(c);
            let to = reader
                .places
                .get(&reference)
                .filter(|_| reference.chars().all(is_plain));
            let (Some(from), Some(to)) = (reader.parts.get_mut(from), to) else {
                return Err(format!(
                    "{reference:?} is not one of its subschemas, such as #/$defs/name"
                ));
            };
            from.same.push(*to);
        }
        Ok(Self {
            parts: reader.parts,
            steps_to_compile: reader.steps,
        })
    }

    /// Returns the steps for checking a value, unless they exceed a limit.
    pub(super) fn steps(&self, value: &Value) -> Option<usize> {
        let mut left = STEPS_MAX;
        self.spend(0, value, 0, &mut left)?;
        Some(STEPS_MAX - left)
    }

    fn spend(&self, part: usize, value: &Value, depth: usize, left: &mut usize) -> Option<()> {
        let part = self.parts.get(part).filter(|_| depth <= 2 * DEPTH_MAX)?;
        let of_text =
            |text: &String| 1 + text.len() / STEP_BYTES + (text.len() + 1) * part.steps_per_byte;
        let steps = match value {
            Value::String(text) => of_text(text),
            Value::Object(fields) => fields.keys().map(of_text).sum(),
            Value::Array(items) if part.compares_items => {
                value.to_string().len() * (1 + items.len() / STEP_BYTES)
            }
            Value::Array(items) => items.len(),
            _ => 0,
        };
        // Each mistake has a copy of its path.
        *left = left.checked_sub(1 + depth / 4 + part.steps + steps)?;
        let mut apply = |parts: &[usize], value: &Value| {
            parts
                .iter()
                .try_for_each(|part| self.spend(*part, value, depth + 1, left))
        };
        for item in value.as_array().into_iter().flatten() {
            apply(&part.children, item)?;
        }
        for (key, child) in value.as_object().into_iter().flatten() {
            apply(&part.children, child)?;
            apply(part.properties.get(key).copied().as_slice(), child)?;
            apply(&part.keys, &Value::from(key.as_str()))?;
        }
        apply(&part.same, value)
    }
}

#[derive(Default)]
struct Reader {
    parts: Vec<Part>,
    /// The parts by their pointers.
    places: BTreeMap<String, usize>,
    references: Vec<(usize, String)>,
    patterns: usize,
    steps: usize,
}

impl Reader {
    fn spend(&mut self, steps: usize) -> Result<(), String> {
        self.steps += steps;
        limit(self.steps, STEPS_MAX, "steps of compilation")
    }

    /// Adds a schema and its subschemas, and returns its number.
    fn read(&mut self, schema: &Value, pointer: &str, depth: usize) -> Result<usize, String> {
        let (number, mut part) = (self.parts.len(), Part::default());
        limit(number + 1, PARTS_MAX, "subschemas")?;
        limit(depth, DEPTH_MAX, "levels")?;
        limit(pointer.len(), POINTER_BYTES_MAX, "bytes in a path")?;
        self.parts.push(Part::default());
        self.places.insert(pointer.to_owned(), number);
        for (keyword, value) in schema.as_object().into_iter().flatten() {
            limit(
                value.as_array().map_or(0, Vec::len),
                PARTS_MAX,
                "items in a list",
            )?;
            let text = value.as_str().unwrap_or_default();
            let (at, below) = (format!("{pointer}/{keyword}"), depth + 1);
            match keyword.as_str() {
                "$dynamicRef" | "$recursiveRef" => return Err(format!("remove {at}")),
                // They change what references mean.
                "$id" | "id" if depth > 0 => return Err(format!("remove {at}")),
                // These take quadratic time.
                "format" if text == "regex" || text.starts_with("idn-") => {
                    return Err(format!("remove {at}"));
                }
                "format" => part.steps_per_byte += 1,
                "$ref" => self.references.push((number, text.to_owned())),
                "pattern" => part.steps_per_byte += self.pattern(text)?,
                "uniqueItems" => part.compares_items = true,
                "enum" | "const" | "required" | "dependentRequired" => {
                    part.steps += value.to_string().len() / STEP_BYTES;
                }
                "allOf" | "anyOf" | "oneOf" | "not" | "if" | "then" | "else" | "contentSchema" => {
                    part.same.extend(self.list(value, &at, below)?);
                }
                "items"
                | "prefixItems"
                | "additionalItems"
                | "unevaluatedItems"
                | "contains"
                | "additionalProperties"
                | "unevaluatedProperties" => {
                    part.children.extend(self.list(value, &at, below)?);
                }
                "propertyNames" => part.keys = self.list(value, &at, below)?,
                "properties" => part.properties = self.named(value, &at, below)?,
                "patternProperties" => {
                    for (pattern, child) in self.named(value, &at, below)? {
                        part.steps_per_byte += self.pattern(&pattern)?;
                        part.children.push(child);
                    }
                }
                "dependencies" | "dependentSchemas" => {
                    part.steps += value.to_string().len() / STEP_BYTES;
                    part.same
                        .extend(self.named(value, &at, below)?.into_values());
                }
                "$defs" | "definitions" => _ = self.named(value, &at, below)?,
                _ => {}
            }
        }
        self.spend(pointer.len() + COMPILE_STEPS * (1 + part.steps + part.steps_per_byte))?;
        if let Some(place) = self.parts.get_mut(number) {
            *place = part;
        }
        Ok(number)
    }

    /// Adds one subschema, or a list of them.
    fn list(&mut self, value: &Value, at: &str, depth: usize) -> Result<Vec<usize>, String> {
        let Some(items) = value.as_array() else {
            return Ok(vec![self.read(value, at, depth)?]);
        };
        let items = items.iter().enumerate();
        items
            .map(|(index, item)| self.read(item, &format!("{at}/{index}"), depth))
            .collect()
    }

    fn named(
        &mut self,
        value: &Value,
        at: &str,
        depth: usize,
    ) -> Result<BTreeMap<String, usize>, String> {
        let mut parts = BTreeMap::new();
        for (name, schema) in value.as_object().into_iter().flatten() {
            let pointer = format!("{at}/{}", name.replace('~', "~0").replace('/', "~1"));
            parts.insert(name.clone(), self.read(schema, &pointer, depth)?);
        }
        Ok(parts)
    }

    /// Returns the steps of a pattern for each byte of text.
    fn pattern(&mut self, pattern: &str) -> Result<usize, String> {
        self.patterns += 1;
        limit(self.patterns, PATTERNS_MAX, "patterns")?;
        limit(pattern.len(), PATTERN_BYTES_MAX, "bytes in a pattern")?;
        // The library parses a pattern again after each escape that it expands.
        let escapes = pattern.matches('\\').count();
        self.spend((1 + escapes) * (ESCAPE_STEPS + 2 * pattern.len()))?;
        let unsupported = || format!("the pattern {pattern:?} is unsupported or too complex");
        let narrow = with_narrow_classes(pattern).ok_or_else(unsupported)?;
        let fits = |units: &usize| {
            RegexBuilder::new(&narrow)
                .size_limit(units * PATTERN_UNIT_BYTES)
                .build()
                .is_ok()
        };
        [1, 4, 16, 64]
            .into_iter()
            .find(fits)
            .ok_or_else(unsupported)
    }
}

/// Gives `\w` and `\d` the size that they have in JSON Schema, where they match only ASCII. Returns none
/// for flags, which it lacks: ignoring case makes large classes slow to compile.
fn with_narrow_classes(pattern: &str) -> Option<String> {
    let (mut narrow, mut rest) = (String::new(), pattern.chars());
    while let Some(next) = rest.next() {
        let group = rest.as_str().strip_prefix('?');
        match next {
            '(' if group
                .is_some_and(|it| it.starts_with(|c: char| c.is_alphabetic() || c == '-')) =>
            {
                return None;
            }
            '\\' => match rest.next()? {
                'd' => narrow.push_str("[0-9]"),
                'D' => narrow.push_str("[^0-9]"),
                'w' => narrow.push_str("[A-Za-z0-9_]"),
                'W' => narrow.push_str("[^A-Za-z0-9_]"),
                other => narrow.extend(['\\', other]),
            },
            other => narrow.push(other),
        }
    }
    Some(narrow)
}

fn limit(count: usize, most: usize, what: &str) -> Result<(), String> {
    match count <= most {
        true => Ok(()),
        false => Err(format!("it has more than {most} {what}")),
    }
}
