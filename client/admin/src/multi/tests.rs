use folkmoot_proto::Zxid;
use folkmoot_proto::client::{KernelOperation, Operation, Relation, Test};
use serde_json::{Value, json};

use super::{Document, places};

fn request(document: &str) -> Result<Operation, String> {
    let document: Document = serde_json::from_str(document).map_err(|error| error.to_string())?;
    let (operation, _) = document.into_request().map_err(|error| error.to_string())?;
    Ok(operation)
}

fn comparisons(document: &Value) -> Vec<(String, Test)> {
    let Operation::Kernel(kernel) = request(&document.to_string()).unwrap() else {
        panic!("{document} has become a multi");
    };
    let KernelOperation::Txn(txn) = *kernel else {
        panic!("{document} has become {kernel:?}");
    };
    Vec::from_iter(txn.comparisons.into_iter().map(|it| (it.path, it.test)))
}

#[test]
fn a_document_with_released_forms_becomes_a_multi() {
    let released = r#"{"then": [{"op": "delete", "path": "/a"}]}"#;
    assert!(matches!(request(released), Ok(Operation::Multi(_))));
    let reading = r#"{"then": [{"op": "get", "path": "/a"}]}"#;
    assert!(matches!(request(reading), Ok(Operation::Kernel(_))));
}

#[test]
fn each_key_of_a_comparison_has_its_test() {
    let document = json!({"if": [
        {"path": "/a", "exists": true, "is": "not-equal"},
        {"path": "/a", "version": 3, "is": "less"},
        {"path": "/a", "mzxid": u64::MAX.to_string()},
        {"path": "/a", "czxid": 0, "is": "greater"},
        {"path": "/a", "data_hex": "ff", "is": "not-equal"},
    ]});
    let expected = [
        Test::Exists(false),
        Test::Version(Relation::Less, 3),
        Test::Mzxid(Relation::Equal, Zxid(u64::MAX)),
        Test::Czxid(Relation::Greater, Zxid::ZERO),
        Test::Value(Relation::NotEqual, vec![255]),
    ];
    assert_eq!(comparisons(&document), expected.map(|it| ("/a".into(), it)));
}

#[test]
fn without_if_the_first_operation_on_each_node_selects_else() {
    let document = json!({"else": [], "operations": [
        {"op": "create", "path": "/new", "ttl_ms": 1000},
        {"op": "set", "path": "/new", "data": ""},
        {"op": "create", "path": "/old", "sequential": true},
        {"op": "delete", "path": "/old", "version": 4},
        {"op": "put", "path": "/deep/er", "data": "", "parents": true},
        {"op": "set", "path": "/deep", "data": ""},
        {"op": "check", "path": "/there"},
    ]});
    let expected = [
        ("/new".into(), Test::Exists(false)),
        ("/old".into(), Test::Version(Relation::Equal, 4)),
        ("/there".into(), Test::Exists(true)),
    ];
    assert_eq!(comparisons(&document), expected);
}

#[test]
fn a_mistake_is_named() {
    for (document, expected) in [
        ("{}", "missing field `operations`"),
        (r#"{"then": [], "operations": []}"#, "duplicate field"),
        (r#"{"then": [], "if": null}"#, "invalid type: null"),
        (r#"{"if": [{"path": "/a"}]}"#, "if[0]: a comparison needs"),
        (
            r#"{"if": [{"path": "/a", "version": 1, "data": ""}]}"#,
            "exactly one",
        ),
        (
            r#"{"if": [{"path": "/a", "exists": true, "is": "less"}]}"#,
            "remove `is`",
        ),
        (r#"{"then": [{"op": "move"}]}"#, "`delete`, `put`, `get`"),
        (
            r#"{"then": [{"op": "put", "path": "/a", "version": 1}]}"#,
            "unknown field `version`",
        ),
        (
            r#"{"then": [{"op": "get", "path": "/a", "path": "/b"}]}"#,
            "duplicate field `path`",
        ),
        (
            r#"{"then": [], "else": [{"op": "put", "path": "/a"}]}"#,
            "else[0]: the request has no value",
        ),
    ] {
        let mistake = request(document).unwrap_err();
        assert!(mistake.contains(expected), "{document}: {mistake}");
    }
}

#[test]
fn each_list_counts_its_own_places() {
    let document = json!({
        "then": [{"op": "put", "path": "/a", "data": ""}],
        "else": [{"op": "get", "path": "/b"}, {"op": "create", "path": "/c", "ephemeral": true}],
    });
    let operation = request(&document.to_string()).unwrap();
    let shown = places(&operation).into_iter();
    let shown = shown.map(|it| format!("{it} {} {} {}", it.op, it.path, it.is_ephemeral));
    let expected = [
        "operations[0] put /a false",
        "else[0] get /b false",
        "else[1] create /c true",
    ];
    assert_eq!(Vec::from_iter(shown), expected);
}
