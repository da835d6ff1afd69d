//! The counter is upgraded to a version with another layout of its nodes, and goes back.

#[allow(unreachable_pub, reason = "it is public in its own crate")]
#[path = "../../hostile/examples/next_counter.rs"]
mod next_counter;

use folkmoot_counter::Counter;
use folkmoot_test_kernel::Mount;
use next_counter::NextCounter;
use serde_json::json;

#[test]
fn the_newer_version_converts_the_total_in_both_directions() {
    let mut mount = Mount::of::<Counter>();
    let session = mount.open_session();
    let one = json!({"amount": 1});
    assert_eq!(mount.call(session, "add", one.clone()), json!({"total": 1}));
    mount.upgrade::<NextCounter>().expect("an upgrade");
    assert_eq!(mount.children(""), ["sum"]);
    assert_eq!(mount.call(session, "add", one.clone()), json!(2));
    mount.upgrade::<Counter>().expect("the way back");
    assert_eq!(mount.children(""), ["total"]);
    assert_eq!(mount.call(session, "add", one), json!({"total": 3}));
}
