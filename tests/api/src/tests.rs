use serde_json::{Value, json};

use crate::exhaustive::new_types;
use crate::merge::{FORMAT, merge};

fn public(id: u32, name: &str, inner: Value) -> Value {
    json!({"id": id, "name": name, "visibility": "public", "inner": inner})
}

/// Returns a crate that re-exports `Kind` under some names, with another id than in [`proto`].
fn client(names: &[&str]) -> Value {
    let ids = Vec::from_iter((10..).take(names.len()));
    let mut index = json!({"0": public(0, "client", json!({"module": {"items": ids}}))});
    for (id, name) in ids.into_iter().zip(names) {
        index[id.to_string()] = public(id, "", json!({"use": {"name": name, "id": 1}}));
    }
    json!({"format_version": FORMAT, "index": index, "paths": {
        "0": {"crate_id": 0, "kind": "module", "path": ["client"]},
        "1": {"crate_id": 3, "kind": "enum", "path": ["folkmoot_proto", "Kind"]},
    }})
}

fn proto(attributes: &[&str]) -> Value {
    let mut kind = public(0, "Kind", json!({"enum": {}}));
    kind["attrs"] = json!(attributes);
    json!({"index": {"0": kind, "1": public(1, "Frame", json!({"enum": {}}))}, "paths": {
        "0": {"crate_id": 0, "kind": "enum", "path": ["folkmoot_proto", "Kind"]},
        "1": {"crate_id": 0, "kind": "enum", "path": ["folkmoot_proto", "Frame"]},
    }})
}

fn merged(crates: &[Value]) -> Value {
    merge(crates, &["client".to_owned()]).unwrap()
}

#[test]
fn a_reexported_type_is_refused_only_if_it_is_new_and_exhaustive() {
    let refused = |before: &[&str], now: &[&str], attributes: &[&str]| {
        let api = |names| merged(&[client(names), proto(attributes)]);
        new_types(&api(before), &api(now)).unwrap()
    };
    assert_eq!(refused(&[], &["Kind"], &[]), ["client::Kind"]);
    assert!(refused(&[], &["Kind"], &["non_exhaustive"]).is_empty());
    assert!(refused(&["Kind"], &["Kind", "Renamed"], &[]).is_empty());
}

#[test]
fn a_reexport_from_a_crate_without_json_is_an_error() {
    let api = merged(&[client(&["Kind"])]);
    let error = new_types(&api, &api).unwrap_err().to_string();
    assert!(error.contains("add folkmoot_proto"), "{error}");
}

#[test]
fn a_hidden_name_is_public_only_among_the_former_names() {
    let released = merged(&[client(&[])]);
    for (file, count) in [("src/lib.rs", 0), ("src/renamed.rs", 1)] {
        let mut client = client(&["Kind"]);
        client["index"]["10"]["attrs"] = json!([{"other": "#[doc(hidden)]"}]);
        client["index"]["10"]["span"] = json!({"filename": file});
        let new = new_types(&released, &merged(&[client, proto(&[])]));
        assert_eq!(new.unwrap().len(), count, "{file}");
    }
}
