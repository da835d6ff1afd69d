//! The partitions that a command line names: by id, by a span of ids, or by name.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use folkmoot_client::{MapView, PartitionId, PartitionMap};
use folkmoot_proto::group::check_name;
use folkmoot_proto::limits::MAP_PARTITIONS_MAX;

use crate::failure::{Code, Failure};
use crate::ui::note;

/// Marks a name that could be an id. No name contains `=`.
const NAME: &str = "name=";

/// An argument. A text such as `7` can be an id and a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Choice {
    ids: Option<RangeInclusive<u32>>,
    name: String,
}

/// Parses an id or a name.
pub(super) fn one(text: &str) -> Result<Choice, String> {
    choice(text, text.parse().ok().map(|id| id..=id))
}

/// Parses an id, a span of ids, or a name.
pub(super) fn several(text: &str) -> Result<Choice, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let ends = first.parse::<u32>().ok().zip(last.parse::<u32>().ok());
    let fits = |(first, last): &(u32, u32)| {
        first <= last && ((last - first) as usize) < MAP_PARTITIONS_MAX
    };
    choice(text, ends.filter(fits).map(|(first, last)| first..=last))
}

fn choice(text: &str, ids: Option<RangeInclusive<u32>>) -> Result<Choice, String> {
    let name = text.strip_prefix(NAME).unwrap_or(text).to_owned();
    if ids.is_none() {
        check_name("partition", &name).map_err(|error| error.to_string())?;
    }
    Ok(Choice { ids, name })
}

/// Returns the ids of all chosen partitions, in the given order.
pub(super) async fn ids(
    map: &PartitionMap,
    chosen: &[Choice],
) -> Result<Vec<PartitionId>, Failure> {
    find(&map.view().await?, chosen)
}

/// Returns the id of one chosen partition.
pub(super) fn id(view: &MapView, chosen: Choice) -> Result<PartitionId, Failure> {
    Ok(find(view, &[chosen])?.pop().unwrap_or_default())
}

/// An id that exists takes precedence over a name, so that a number keeps its meaning in scripts.
pub(super) fn find(view: &MapView, chosen: &[Choice]) -> Result<Vec<PartitionId>, Failure> {
    let partitions = view.partitions.iter();
    let names: BTreeMap<&str, PartitionId> = partitions
        .filter_map(|it| Some((it.name()?, it.partition)))
        .collect();
    let mut found = Vec::new();
    for Choice { ids, name } in chosen {
        let named = names.get(name.as_str()).copied();
        let exists = |id| view.partition(PartitionId(id)).is_some();
        let ids = ids.clone();
        match (
            ids.filter(|ids| named.is_none() || ids.clone().all(exists)),
            named,
        ) {
            (Some(ids), _) => {
                if named.is_some_and(|named| ids != (named.0..=named.0)) {
                    note(format!(
                        "{name} is taken as an id: write {NAME}{name} for the partition of that name"
                    ));
                }
                found.extend(ids.map(PartitionId));
            }
            (None, Some(named)) => found.push(named),
            (None, None) => {
                let group = &view.group;
                return Err(Code::UnknownPartition.because(format!(
                    "{group} has no partition named {name}: give a name or an id of `folkmoot \
                     partition map {group}`"
                )));
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use folkmoot_client::PartitionKey;

    use super::super::picture::tests::{partition, view};
    use super::*;

    #[test]
    fn an_id_comes_before_a_name() {
        let named = (0..).zip(["acme", "0", "1001", "2024-2025", "3-1"]);
        let (view, _) = view(Vec::from_iter(named.map(|(id, name)| {
            let mut partition = partition(id, None, &[]);
            partition.key = PartitionKey::Name(name.to_owned());
            partition
        })));
        let ids = |text: &str| {
            let found = find(&view, &[several(text).unwrap()]).ok()?;
            Some(found.iter().map(|id| id.0).collect::<Vec<_>>())
        };
        for (text, expected) in [
            ("acme", [0].as_slice()),
            ("0", &[0]),
            ("name=0", &[1]),
            ("1001", &[2]),
            ("2024-2025", &[3]),
            ("3-1", &[4]),
            ("1-3", &[1, 2, 3]),
            // The cluster refuses it.
            ("9", &[9]),
        ] {
            assert_eq!(ids(text).as_deref(), Some(expected), "{text}");
        }
        for text in ["other", "name=2", "2-1", "0-4294967295"] {
            assert_eq!(ids(text), None, "{text}");
        }
        assert!(id(&view, one("1-3").unwrap()).is_err());
        assert!(several("").is_err() && one("a/b").is_err());
    }
}
