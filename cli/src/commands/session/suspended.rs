//! Warnings about work that the leader has suspended after a bug (rule R63).

use folkmoot_admin::inspect::unless_missing;
use folkmoot_client::{MapView, ReadError, Session};
use folkmoot_core::execution::Work;
use folkmoot_core::state::kernel_nodes::{self, SUSPENDED};

use crate::ui::note;

/// The number of pieces of work that one command examines.
const EXAMINED_MAX: u32 = 1000;

/// Warns of the suspended work that `matters`. Returns whether there is certainly none. An identity
/// that may not read the nodes gets no warning.
pub(crate) async fn warn(session: &Session, matters: impl Fn(&Work) -> bool) -> bool {
    let Ok(mut found) = read(session).await else {
        return false;
    };
    found.retain(matters);
    for work in &found {
        note(format!(
            "warning: after a bug, the leader has suspended {work}, which can hold this up: remove \
             the cause as docs/operate/bugs.md says, and resume it with `folkmoot delete {SUSPENDED}/{}`",
            work.name()
        ));
    }
    found.is_empty()
}

/// Warns of the suspended work that can hold up the partition map of a group.
pub(crate) async fn warn_for_map(session: &Session, group: &str, view: &MapView) {
    let matters = |work: &Work| match work {
        // Clients do not get a map's id, which is the zxid of its first layout.
        Work::Map { map } => map.0 <= view.layout.0,
        Work::Members { group: other } => other == group,
        // A member whose session cannot end keeps its partitions.
        _ => matches!(
            work,
            Work::Maps | Work::SessionEnd { .. } | Work::FailureDetection
        ),
    };
    warn(session, matters).await;
}

async fn read(session: &Session) -> Result<Vec<Work>, ReadError> {
    let page = unless_missing(session.children_page(SUSPENDED, None, EXAMINED_MAX).await)?;
    let mut all = Vec::new();
    for name in page.map(|page| page.names).unwrap_or_default() {
        let work = kernel_nodes::suspension(name).holding::<Work>();
        let node = unless_missing(session.get(work.path()).await)?;
        // The servers can have a later release, with other kinds of work.
        all.extend(node.and_then(|node| work.decode(&node.data).ok()));
    }
    Ok(all)
}
