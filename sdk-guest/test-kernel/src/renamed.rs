//! The names that the first release used.

use std::collections::BTreeMap;

use crate::TestCluster;

#[doc(hidden)]
impl TestCluster {
    #[deprecated(note = "use `TestCluster::replicas`")]
    pub fn copies(self, replicas: u32) -> Self {
        self.replicas(replicas)
    }

    #[deprecated(note = "use `TestCluster::owners`")]
    pub fn leaders(&self) -> BTreeMap<&str, usize> {
        self.owners()
    }

    #[deprecated(note = "use `TestCluster::owner_moves`")]
    pub fn leader_moves(&self) -> usize {
        self.owner_moves()
    }
}
