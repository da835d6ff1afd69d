//! The choice of a failure detector for each group. The choices are nodes that only the kernel
//! writes, and can change at any time.

use folkmoot_proto::Zxid;
use folkmoot_proto::access::{ClusterPart, Target};
use folkmoot_proto::detector::{DEFAULT, DETECTORS, detector_path, group_of_node};
use folkmoot_proto::group::{check_name, group_path};
use folkmoot_proto::limits::{DETECTORS_MAX, POLICY_CONFIG_BYTES_MAX};
use folkmoot_proto::partition::PolicyConfig;
use folkmoot_proto::plugin_history::PluginUser;
use folkmoot_proto::reply::{Outcome, Refusal};

use super::components::check_policy;
use super::groups::bad_member;
use super::shares::Demand;
use super::tree::{check_children, check_count, check_value, delete_unchecked, put};
use super::{TransactionBuilder, previous};
use crate::policy::PolicyWorld;
use crate::state::View;
use crate::state::kernel_nodes::{self, BadNode, KernelNode};

/// Chooses the failure detector of a group, or removes the choice. An empty group name stands for
/// the default. After a refusal, the caller rolls the transaction back.
pub(crate) fn choose(
    builder: &mut TransactionBuilder,
    group: &str,
    choice: Option<&PolicyConfig>,
) -> Result<Outcome, Refusal> {
    if !group.is_empty() {
        check_name("group", group).map_err(bad_member)?;
    }
    let node = node_of(group);
    // This request is the repair of a bad value, so it replaces one (rule R76).
    let present = node.read(builder.view());
    let exists = present != Ok(None);
    match choice {
        Some(choice) => {
            let bytes = choice.configuration.len();
            let what = "bytes of a policy's configuration";
            check_count(what, bytes, POLICY_CONFIG_BYTES_MAX)?;
            check_policy(builder, choice.digest, PolicyWorld::FailureDetector)?;
            let bytes = node.encode(choice);
            check_value(builder, &bytes)?;
            if builder.view().node(DETECTORS).is_none() {
                put(builder, DETECTORS, Vec::new(), None)?;
            }
            if !exists {
                let what = "failure detectors that are chosen";
                check_children(what, builder, DETECTORS, DETECTORS_MAX)?;
                check_share(builder.view(), group)?;
            }
            node.write_encoded(builder, bytes, None)?;
        }
        None if exists => delete_unchecked(builder, node.path())?,
        None => {}
    }
    let user = PluginUser::Detector(group);
    // A record without a choice and without a group would have no limit, and nothing would remove it.
    if choice.is_none() && !group.is_empty() && builder.view().node(&group_path(group)).is_none() {
        previous::forget(builder, user)?;
    } else if let Ok(present) = present {
        previous::remember_policy(builder, user, present.as_ref(), choice)?;
    }
    Ok(Outcome::DetectorSet)
}

/// Returns the groups that have a choice, and the zxid of each choice. The default has an empty
/// name.
pub(crate) fn chosen(view: &impl View) -> Vec<(String, Zxid)> {
    let names = view.children(DETECTORS, None, usize::MAX).into_iter();
    let groups = names.map(|name| group_of_node(&name).to_owned());
    let with_zxid = |group: String| {
        let zxid = view.node(&detector_path(&group))?.stat.mzxid;
        Some((group, zxid))
    };
    groups.filter_map(with_zxid).collect()
}

/// Returns the choice for a group, if there is one.
pub(crate) fn choice(view: &impl View, group: &str) -> Result<Option<PolicyConfig>, BadNode> {
    node_of(group).read(view)
}

fn node_of(group: &str) -> KernelNode<PolicyConfig> {
    kernel_nodes::detector(if group.is_empty() { DEFAULT } else { group })
}

/// Returns the target to which the choice for a group belongs.
pub(crate) fn target(group: &str) -> Target<'_> {
    match group {
        "" => Target::Cluster(ClusterPart::Detector),
        group => Target::Group(group),
    }
}

fn check_share(view: &impl View, group: &str) -> Result<(), Refusal> {
    let all = chosen(view);
    let demand = Demand::one("failure detectors", all.len() as u64, DETECTORS_MAX as u64);
    demand.check_target(view, target(group), |is_own| {
        all.iter()
            .filter(|(other, _)| is_own(target(other)))
            .count()
    })
}
