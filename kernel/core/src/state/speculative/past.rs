//! The values that the overlay's writes have replaced, and the return to such values within a transaction
//! that is undone (rule R83).

use std::collections::BTreeMap;

use super::{Savepoint, Speculative, Write};
use crate::state::apply::{ApplyError, Stamp};
use crate::state::key::Key;
use crate::state::progress;
use crate::state::value::{Node, Value};
use crate::state::view::View;

/// Records with their values, or with `None` if they do not exist. Indexes follow from them.
pub(crate) type Records = BTreeMap<Key, Option<Value>>;

impl Speculative {
    /// Returns the nodes that were written since a savepoint, as they were at that point.
    pub(crate) fn nodes_at(&self, savepoint: &Savepoint) -> BTreeMap<&str, Option<Node<'_>>> {
        let mut nodes = BTreeMap::new();
        for write in self.writes_since(savepoint) {
            if let Key::Node(path) = &write.key {
                let former = || match &write.before {
                    None => self.base.node(path.as_str()),
                    Some(slot) => match &slot.value {
                        Some(Value::Node(node)) => Some(node.as_node()),
                        _ => None,
                    },
                };
                nodes.entry(path.as_str()).or_insert_with(former);
            }
        }
        nodes
    }

    /// Returns the records that were written since a savepoint, as they are now.
    pub(crate) fn records_since(&self, savepoint: &Savepoint) -> Records {
        let keys = self.writes_since(savepoint).map(|write| &write.key);
        let value = |key| self.overlay.slots.get(key)?.value.clone();
        let records = keys.filter(|key| key.is_record());
        records.map(|key| (key.clone(), value(key))).collect()
    }

    /// Returns the wanted records among those that the last transaction wrote, as they were before it.
    pub(crate) fn records_before_last(&self, is_wanted: impl Fn(&Key) -> bool) -> Records {
        let zxid = self.zxid();
        let writes = self.overlay.writes.iter().rev();
        let writes = writes.take_while(|write| write.zxid == zxid);
        let mut first_writes = BTreeMap::new();
        for write in writes.filter(|write| is_wanted(&write.key)) {
            first_writes.insert(&write.key, write);
        }
        let former = |write: &Write| (write.key.clone(), self.replaced_by(write));
        first_writes.into_values().map(former).collect()
    }

    /// Gives records these values, without effects. The transaction at `stamp` must then be rolled back.
    pub(crate) fn assume(&mut self, stamp: Stamp, records: Records) -> Result<(), ApplyError> {
        self.begin(stamp)?;
        for (done, (key, value)) in records.into_iter().enumerate() {
            progress::report(done);
            self.put_record(key, value);
        }
        Ok(())
    }

    fn writes_since(&self, savepoint: &Savepoint) -> impl Iterator<Item = &Write> + use<'_> {
        let earlier = savepoint.writes.saturating_sub(self.overlay.forgotten);
        let earlier = usize::try_from(earlier).unwrap_or(usize::MAX);
        self.overlay.writes.iter().skip(earlier)
    }

    fn replaced_by(&self, write: &Write) -> Option<Value> {
        match (&write.before, &write.key) {
            (Some(slot), _) => slot.value.clone(),
            (None, Key::Node(path)) => {
                let node = self.base.node(path.as_str())?;
                Some(Value::Node(Box::new(node.to_record())))
            }
            (None, key) => self.base.value(key).cloned(),
        }
    }
}
