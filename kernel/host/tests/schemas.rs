//! The schemas in descriptions.

use folkmoot_core::plugin::CHECKS_CONFIGURATION;
use folkmoot_host::schemas::Schemas;
use folkmoot_host::{Manifest, World};
use folkmoot_proto::Digest;
use folkmoot_sdk::prelude::{Description, Grant, MaxWait, schema};
use serde_json::json;

use crate::support::host::mount;
use crate::support::{component, components};

#[test]
fn values_are_checked_against_derived_schemas() {
    #[derive(serde::Serialize, schemars::JsonSchema)]
    enum Mode {
        Fast,
    }
    #[derive(Default, serde::Serialize, schemars::JsonSchema)]
    struct Job {
        mode: Option<Mode>,
        pair: (u32, bool),
        after: Vec<Job>,
    }
    let description = Description::new("jobs", "1")
        .configured_by(schema::<MaxWait>())
        .operation("run", "")
        .takes(schema::<Job>())
        .replies(schema::<Grant>());
    let schemas = Schemas::new(&description.to_json()).expect("schemas");
    let mut job = json!(Job {
        mode: Some(Mode::Fast),
        pair: (1, true),
        after: vec![Job::default()]
    });
    assert_eq!(
        schemas.check_arguments("run", job.to_string().as_bytes()),
        Ok(())
    );
    job["after"][0]["mode"] = json!("Slow");
    let error = schemas
        .check_arguments("run", job.to_string().as_bytes())
        .unwrap_err();
    assert!(error.to_string().contains("/after/0/mode"), "{error}");
    assert_eq!(schemas.check_arguments("other", b"anything"), Ok(()));
    assert_eq!(
        schemas.check_reply("run", br#"{"token": 1, "guard": "a"}"#),
        Ok(())
    );
    assert!(schemas.check_reply("run", br#"{"token": 1}"#).is_err());
    for (json, is_valid) in [
        ("", true),
        ("null", true),
        ("5", true),
        ("-5", false),
        ("x", false),
    ] {
        assert_eq!(
            schemas.check_configuration(json.as_bytes()).is_ok(),
            is_valid,
            "{json}"
        );
    }
}

#[test]
fn a_schema_reads_no_file() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "{}").expect("a schema");
    let reference = format!("file://{}", file.path().display());
    assert!(Schemas::new(&json!({"configuration": {"$ref": reference}}).to_string()).is_err());
}

#[test]
fn the_kernel_asks_the_schema_of_a_new_component() {
    let rejection = mount("lock")
        .configure(br#"{"delay_ms": "long"}"#)
        .unwrap_err();
    assert_eq!(rejection.code, "bad-configuration");
    assert!(rejection.message.contains("at /delay_ms"), "{rejection:?}");
}

#[test]
fn only_the_mark_of_a_build_asks_for_checks() {
    let claim =
        json!({"name": "a", "version": "1", "configuration": {}, CHECKS_CONFIGURATION: true});
    let manifest = Manifest::parse(World::Rebalancer, &claim.to_string()).expect("a description");
    assert!(!manifest.json.contains(CHECKS_CONFIGURATION));
    for name in ["sticky-balanced", "fixed-timeout"] {
        let bytes = component(name);
        let manifest = components().examine(Digest::sha256(&bytes), &bytes, bytes.len(), &|| false);
        assert!(
            manifest
                .expect("a policy")
                .json
                .contains(CHECKS_CONFIGURATION)
        );
    }
}
