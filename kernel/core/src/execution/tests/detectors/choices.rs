//! The choice of failure detectors.

use super::*;

#[test]
fn a_choice_is_checked() {
    let mut watched = Watched::without_choice();
    let unknown = watched.choose("", "", Some(Digest([9; 32])));
    assert_matches!(unknown, Err(Refusal::UnknownComponent { .. }));
    let lock = watched.cluster.install(&mut watched.admin, "lock");
    let rebalancer = watched.cluster.install(&mut watched.admin, "rebalancer");
    for digest in [lock, rebalancer] {
        let wrong = watched.choose("", "", Some(digest));
        assert_matches!(wrong, Err(Refusal::WrongWorld { .. }));
    }
    let digest = Some(watched.digest);
    for group in ["a/b", "@default", &"n".repeat(129)] {
        let bad = watched.choose(group, "", digest);
        assert_matches!(bad, Err(Refusal::BadMember { .. }));
    }
    let long = "x".repeat(POLICY_CONFIG_BYTES_MAX);
    assert_eq!(watched.choose("g", &long, digest), CHOSEN);
    let too_long = watched.choose("g", &format!("{long}x"), digest);
    assert_matches!(too_long, Err(Refusal::TooLarge { .. }));
    assert_eq!(watched.choose("h", "", None), CHOSEN, "it had no choice");
    for number in 1..DETECTORS_MAX {
        assert_eq!(watched.choose(&format!("g{number}"), "", digest), CHOSEN);
    }
    let too_many = watched.choose("", "", digest);
    assert_matches!(too_many, Err(Refusal::TooLarge { .. }));
    assert_eq!(
        watched.choose("g", "", digest),
        CHOSEN,
        "it already has a choice"
    );
    assert_same_state(&watched.cluster);
}

#[test]
fn a_chosen_detector_cannot_be_removed() {
    let mut watched = Watched::without_choice();
    let digest = watched.digest;
    assert_eq!(watched.choose("g", "", Some(digest)), CHOSEN);
    let remove = || Operation::RemoveComponent { digest };
    let used = watched.cluster.call(&mut watched.admin, remove());
    assert_matches!(used, Err(Refusal::ComponentInUse { .. }));
    assert_eq!(watched.choose("g", "", None), CHOSEN);
    let removed = watched.cluster.call(&mut watched.admin, remove());
    assert_eq!(removed, Ok(Outcome::ComponentRemoved));
}
