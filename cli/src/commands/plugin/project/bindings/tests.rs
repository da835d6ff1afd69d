use serde_json::{Value, json};

use super::model::Recipe;
use super::{go, python};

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
