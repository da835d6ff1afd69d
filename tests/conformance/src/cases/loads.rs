//! The loads and samples that follow from recorded keys.

use folkmoot_client::{MapConfig, key_hash};
use serde_json::json;

use super::groups::{Owner, STEADY, map_of_one};
use crate::driver::eventually;
use crate::stage::Stage;
use crate::verdict::{Verdict, ensure, same};

pub(super) fn recorded_keys(stage: &Stage) -> Verdict {
    const WEIGHS: &str = "samples weigh each key by its cost";
    let (map, _) = map_of_one(stage, MapConfig::default());
    let mut member = Owner::join(stage, stage.client_with(STEADY)?, "first", false)?;
    member.assigned()?;
    let (load, hottest) = eventually("the leader gets samples", || {
        for (key, cost) in [("cold", 10), ("hot", 700), ("cold", 10), ("warm", 280)] {
            let record = json!({"op": "record", "of": member.owner, "key": key, "count": cost});
            member.client.ok(record)?;
        }
        let loads = stage.must(map.loads());
        Ok(loads.first().and_then(|it| Some((it.load, it.hottest?))))
    })?;
    same(WEIGHS, hottest.hash, key_hash(b"hot"))?;
    let percent = 100 * hottest.load / load;
    ensure(WEIGHS, (60..=85).contains(&percent), format!("{percent} %"))
}
