//! The commands that find a fault work while that fault lasts.

use folkmoot_e2e::{Cluster, wait_until};

use super::{apply, run, user};

#[test]
fn a_lost_majority_leads_to_the_rescue_under_an_access_document() {
    let mut cluster = Cluster::start(3);
    apply(&cluster, "[role.ops]\nmembers = ['ops/*']\nmanage = ['*']");
    let ann = user(&cluster, "ops/ann", "ann");
    cluster.wait_for_agreement();
    for id in [2, 3] {
        let _ = cluster.kill(id);
        std::fs::remove_dir_all(cluster.data(id)).unwrap();
    }
    for id in [2, 3] {
        cluster.start_server(id);
    }
    let status = || run(&ann, "cluster status --timeout 3 --output text").stderr;
    let rescue = || Some(status()).filter(|notes| notes.contains("backup rescue"));
    let notes = wait_until("the advice of a rescue", rescue, status);
    for wrong in ["auth apply", "cannot be reached"] {
        assert!(!notes.contains(wrong), "{notes}");
    }
}
