use serde_json::{Value, json};

use super::model::Recipe;
use super::{go, java, python, typescript};

/// Checks that the two clients for one operation have these parts.
fn check(operation: &Value, parts: &[&str]) {
    let description = json!({"name": "go", "version": "1", "operations": [operation]});
    let recipe = Recipe::new(&description);
    let both = python::module(&recipe) + &go::package(&recipe);
    for part in parts {
        assert!(both.contains(part), "no {part} in\n{both}");
    }
}

#[test]
fn any_name_gets_an_identifier_of_its_own() {
    let properties = json!({"a-b": {}, "a_b": {}, "from": {}, "timeout": {}, "1,\"": {}});
    let operation = json!({
        "name": "list",
        "summary": "Ends\nits \"\"\" comment",
        "arguments": {"properties": properties},
        "reply": {"type": "array"},
    });
    let parts = [
        r#"{"1,\"": x1, "a-b": a_b_, "a_b": a_b, "from": from_, "timeout": timeout}"#,
        "timeout_: float | None = None) -> builtins.list[Any]:",
        r#""""Ends its \"\"\" comment""""#,
        "package go_\n",
        r#"{"1,\"": &r.X1, "a-b": &r.AB, "a_b": &r.AB_,"#,
    ];
    check(&operation, &parts);
}

#[test]
fn alternative_objects_become_one_record() {
    let form = |kind: &str| {
        let properties = json!({"kind": {"const": kind}, kind: {"type": "integer"}});
        json!({"properties": properties, "required": ["kind", kind]})
    };
    let operation = json!({"name": "put", "arguments": {"oneOf": [form("a"), form("b")]}});
    let parts = [
        r#"PutArgumentsKind = Literal["a", "b"]"#,
        "b: int | EllipsisType = ..., kind: PutArgumentsKind,",
        r#"B *int64 `json:"b,omitempty"`"#,
    ];
    check(&operation, &parts);
}

#[test]
fn all_of_two_objects_and_one_of_them_are_different_records() {
    let parts = json!([{"$ref": "#/$defs/a"}, {"$ref": "#/$defs/b"}]);
    let form = |key: &str| json!({"properties": {key: {"type": "string"}}, "required": [key]});
    let reply = json!({
        "properties": {"both": {"allOf": parts}, "either": {"oneOf": parts}},
        "$defs": {"a": form("a"), "b": form("b")},
    });
    let parts = ["Both *GetReplyBoth ", "Either *GetReplyEither "];
    check(&json!({"name": "get", "reply": reply}), &parts);
}

#[test]
fn an_optional_field_can_have_the_name_of_an_inherited_member() {
    let arguments = json!({"properties": {"valueOf": {"type": "string"}}});
    let description = json!({"operations": [{"name": "get", "arguments": arguments}]});
    let module = typescript::module(&Recipe::new(&description));
    assert!(
        module.contains("valueOf?: string | Object['valueOf'];"),
        "{module}"
    );
}

#[test]
fn cycles_of_references_end() {
    let to = |name: &str| json!({"$ref": format!("#/properties/{name}")});
    let properties = json!({
        "again": {"$ref": "#"},
        "lists": {"type": "array", "items": to("lists")},
        "twice": {"allOf": [to("twice"), to("twice")]},
    });
    let reply = json!({"properties": properties, "required": ["again"]});
    let parts = ["Again *GetReply ", "Lists *List[List[any]] ", "Twice any "];
    check(&json!({"name": "get", "reply": reply}), &parts);
}

#[test]
fn an_integer_gets_the_smallest_type_that_is_exact() {
    let int32_max = i64::from(i32::MAX);
    let exact_max = (1_i64 << 53) - 1;
    let up_to = |most: i64| json!({"type": "integer", "minimum": 0, "maximum": most});
    for (reply, in_java, in_typescript) in [
        (up_to(int32_max), "Read::int32", "number"),
        (up_to(int32_max + 1), "Read::int64", "number"),
        (up_to(exact_max), "Read::int64", "number"),
        (up_to(exact_max + 1), "Read::uint64", "bigint"),
        (
            json!({"type": "integer", "format": "uint32"}),
            "Read::int64",
            "number",
        ),
        (
            json!({"type": "integer", "maximum": 1}),
            "Read::int64",
            "bigint",
        ),
    ] {
        let description = json!({"operations": [{"name": "get", "reply": reply}]});
        let recipe = Recipe::new(&description);
        assert!(java::class(&recipe, None).contains(in_java), "{reply}");
        let result = format!("Promise<{in_typescript}>");
        assert!(typescript::module(&recipe).contains(&result), "{reply}");
    }
}

#[test]
fn a_package_is_valid_in_java() {
    assert!(java::parse_package("com.example.jobs_2").is_ok());
    for wrong in [
        "",
        "com..jobs",
        "com.new",
        "com.2",
        "once-per-period",
        "a;b",
    ] {
        assert!(java::parse_package(wrong).is_err(), "{wrong}");
    }
    for name in ["java", "new"] {
        let class = java::class(&Recipe::new(&json!({"name": name})), None);
        assert!(class.contains(&format!("package {name}_;")), "{class}");
    }
}

/// Returns a recipe that is hard to express. Its `put` and `take` fit the standard queue, so that
/// `tests/conformance/tests/bindings.rs` can compile its clients, and send an item there and back.
fn awkward() -> Value {
    let item: Value = serde_json::from_str(include_str!("golden/item.json")).unwrap();
    let record = |properties: Value| {
        let required = Vec::from_iter(properties.as_object().unwrap().keys());
        json!({"properties": properties, "required": required, "$defs": {"item": item}})
    };
    let list = |items| json!({"type": "array", "items": items});
    let (name, item) = (json!({"type": "string"}), json!({"$ref": "#/$defs/item"}));
    let delivery = json!({"properties": {"item": item}, "required": ["item"]});
    let nothing = json!({"type": "object", "additionalProperties": false});
    json!({"name": "awkward", "version": "*/", "operations": [
        {"name": "put", "arguments": record(json!({"name": name, "items": list(&item)}))},
        {
            "name": "take",
            "arguments": record(json!({"name": name})),
            "reply": record(json!({"deliveries": list(&delivery)})),
        },
        // The standard lock has another reply.
        {"name": "acquire", "grants": true, "reply": record(json!({"period": {"type": "integer"}}))},
        {"name": "try-acquire", "summary": "*/ \\u", "arguments": nothing, "reply": {"type": "null"}},
        {"name": "constructor", "arguments": name},
        {"name": "wait", "arguments": nothing, "grants": true},
    ]})
}

#[test]
fn the_clients_of_an_awkward_recipe_are_current() {
    let description = awkward();
    let recipe = Recipe::new(&description);
    let directory = "/src/commands/plugin/project/bindings/golden";
    for (file, source) in [
        ("AwkwardClient.java", java::class(&recipe, None)),
        ("awkward.ts", typescript::module(&recipe)),
    ] {
        let path = format!("{}{directory}/{file}", env!("CARGO_MANIFEST_DIR"));
        if std::env::var_os("FOLKMOOT_GOLDEN").is_some_and(|value| value == "write") {
            std::fs::write(&path, &source).unwrap();
        }
        let is_current = std::fs::read_to_string(path).unwrap() == source;
        assert!(is_current, "run this test with FOLKMOOT_GOLDEN=write");
    }
}
