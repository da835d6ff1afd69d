//! The check that all quotas together fit into the cluster's memory.

use std::collections::BTreeSet;

use folkmoot_proto::access::{Document, Patterns};

use crate::Admin;

impl Admin<'_> {
    /// Returns a warning if teams can fill the memory within their quotas.
    pub(super) async fn excess_of_quotas(&self, document: &Document) -> Option<String> {
        let total = total_bytes(document);
        if total == 0 {
            return None;
        }
        let (_, room) = self.status().await.ok()?.room()?;
        (total > room).then(|| {
            format!(
                "the quotas together permit {total} bytes, but the cluster has room for {room}: \
                 lower them, or give the servers more memory"
            )
        })
    }
}

/// Returns the sum of the quotas of bytes, without those that lie within others.
fn total_bytes(document: &Document) -> u64 {
    let quotas = document.quota.iter();
    let mut quotas =
        Vec::from_iter(quotas.filter_map(|(name, it)| Some((it.bytes?, name, &it.on))));
    let mut covering = Patterns::default();
    for &(_, name, targets) in &quotas {
        targets.iter().for_each(|on| covering.insert(on, name));
    }
    // The largest comes first, so that the smallest of those with equal targets remains.
    quotas.sort_unstable();
    let (mut total, mut nested) = (0_u64, BTreeSet::new());
    for (bytes, name, targets) in quotas.into_iter().rev() {
        nested.insert(name);
        let is_covered = |on: &String| covering.matching(on).any(|it| !nested.contains(it));
        if !targets.iter().all(is_covered) {
            nested.remove(&name);
            total = total.saturating_add(bytes);
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_quotas_count_once() {
        for (other, total) in [
            ("on = ['/b'], bytes = 5", 15),
            ("on = ['/a/b'], bytes = 50", 10),
            ("on = ['/a/b', 'group:a'], bytes = 5", 15),
            ("on = ['/a'], bytes = 5", 5),
            ("on = ['*'], bytes = 50", 50),
            ("on = ['*'], nodes = 5", 10),
        ] {
            let text = format!("quota.a = {{ on = ['/a'], bytes = 10 }}\nquota.b = {{ {other} }}");
            let document: Document = toml::from_str(&text).unwrap();
            assert_eq!(total_bytes(&document), total, "{other}");
        }
    }
}
