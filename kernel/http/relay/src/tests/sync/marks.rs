//! The texts of marks. Clients carry them between the releases of an upgrade, so never change one here.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::*;

fn text(mark: &impl Serialize) -> String {
    serde_json::to_string(mark).unwrap()
}

/// Returns the text of a mark after it was read. A key that this release does not have is missing from it.
fn read_and_written<T: Serialize + DeserializeOwned>(golden: &str) -> String {
    text(&serde_json::from_str::<T>(golden).unwrap())
}

#[test]
fn the_marks_of_wishes_keep_their_keys() {
    for golden in [
        r#"{"phase":"new","wait":{"request":3,"ticket":40,"is_cancelled":true}}"#,
        r#"{"phase":"held","grants":[{"token":9,"guard":"holders/l"}],"results":[40],"repeats":2}"#,
        r#"{"phase":"held","pause":{"began":1700000000000,"lasts":25},"failures":1,"omits_outcome":true}"#,
        r#"{"phase":"held","is_revoked":true,"is_lost":true}"#,
        r#"{"phase":"held","joined":8,"incarnation":7,"listed":{"layout":5,"sum":18446744073709551615},"is_refused":true}"#,
        r#"{"phase":"repeated","patience":{"began":1700000000000,"lasts":500}}"#,
        r#"{"phase":"surplus"}"#,
        r#"{"phase":"over"}"#,
    ] {
        assert_eq!(read_and_written::<Mark>(golden), golden);
    }
}

#[test]
fn the_marks_of_watches_keep_their_keys() {
    for golden in [
        r#""new""#,
        r#""reset""#,
        r#"{"paging":{"after":"/w/a","first":3,"latest":4}}"#,
        r#"{"mending":{"at":3,"latest":4}}"#,
        r#"{"following":{"at":4,"is_behind":true}}"#,
    ] {
        assert_eq!(read_and_written::<WatchMark>(golden), golden);
    }
}

#[test]
fn a_mark_can_have_the_keys_of_a_later_release() {
    let later = r#"{"phase":"held","later":[1]}"#;
    assert_eq!(read_and_written::<Mark>(later), r#"{"phase":"held"}"#);
}

#[test]
fn the_text_of_a_mark_is_enough_to_release_at_another_server() {
    let golden = r#"{"phase":"held","grants":[{"token":9,"guard":"holders/l"}]}"#;
    assert_eq!(text(&granted(lock(), GRANT).1.mark), golden);
    let mut hold = Wish {
        is_wanted: false,
        mark: serde_json::from_str(golden).unwrap(),
        ..wish(1, Subject::Hold(lock()))
    };
    let (release, _) = Script::default().step(&mut hold, invoked("{}"));
    let grant = serde_json::from_str(GRANT).unwrap();
    assert_eq!(called(&release), ("release", grant));
}
