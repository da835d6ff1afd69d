//! The table of errors.

use folkmoot_proto::ErrorKind;

/// No command rewrites the file, because scripts and programs rely on its values.
#[test]
fn released_errors_keep_their_positions_and_values() {
    for (position, pinned) in include_str!("golden/errors.txt").lines().enumerate() {
        let kind = ErrorKind::ALL[position];
        let (code, facts) = (kind.code(), kind.facts());
        let row = format!(
            "{code} {:?} {:?} {:?} {:?}",
            facts.retry, facts.exit_codes, facts.http_statuses, facts.zookeeper_codes
        );
        assert_eq!(row, pinned);
    }
}

#[test]
fn each_code_has_one_row() {
    for &kind in ErrorKind::ALL {
        assert_eq!(ErrorKind::from_code(kind.code()), Some(kind));
    }
}
