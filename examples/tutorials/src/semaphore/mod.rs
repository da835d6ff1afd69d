//! A semaphore, as `docs/extend/first-recipe.md` develops it. Each module is the whole plugin after one
//! step. The standard plugin `semaphore` can do more.

pub mod step_1;
pub mod step_2;
pub mod step_3;
pub mod step_4;

/// Tests of two steps. The file of a step must also compile alone, in the reader's project.
#[cfg(test)]
mod tests {
    use folkmoot_test_kernel::Mount;
    use serde_json::json;

    use super::{step_3, step_4};

    #[test]
    fn permits_outlive_an_upgrade_and_the_way_back() {
        let mut mount = Mount::of::<step_3::Semaphore>();
        let session = mount.open_session();
        let grant = mount.call(session, "acquire", json!({}));
        mount.upgrade::<step_4::Semaphore>().expect("an upgrade");
        assert!(mount.node("total").is_some());
        mount.upgrade::<step_3::Semaphore>().expect("the way back");
        assert_eq!(mount.node("total"), None);
        mount.call(session, "release", grant);
    }
}
