//! Two parts of a program ask for the same thing in one session.

use folkmoot_client::MapConfig;
use serde_json::json;

use super::groups::{Owner, STEADY, join, map_of_one};
use super::{acquire, granted, release, touch, with};
use crate::driver::number;
use crate::stage::Stage;
use crate::verdict::{Verdict, ensure, same};

/// A second owner would release a partition while the first one still works on it.
pub(super) fn second_owner(stage: &Stage) -> Verdict {
    const RULE: &str = "a member has one owner of partitions";
    let (_, partition) = map_of_one(stage, MapConfig::default());
    let mut first = Owner::join(stage, stage.client_with(STEADY)?, "first", false)?;
    let token = first.assigned()?;
    let other_handle = first.client.object(join(stage, "first"))?;
    for member in [first.member, other_handle] {
        let second = first.client.begin(json!({"op": "own", "of": member}));
        let reply = first.client.reply(second)?;
        ensure(RULE, reply["error"]["retryable"] == false, reply)?;
    }
    touch(stage, &mut first.client)?;
    same(
        "a refusal does not disturb the owner",
        first.token(partition)?,
        token,
    )
}

/// A plugin can give a session the same grant again, whichever API has sent the request.
pub(super) fn second_holder(stage: &Stage) -> Verdict {
    const RULE: &str = "a grant has one holder within a session";
    let lock = acquire(&stage.mount("lock", ""), "a");
    let any = with(lock.clone(), "recipe", "grant");
    let shared = with(lock.clone(), "shared", true);
    let campaign = with(
        acquire(&stage.mount("election", ""), "a"),
        "recipe",
        "election",
    );
    let campaign = with(campaign, "candidate", "alice");
    let mut client = stage.client()?;
    for (one, other) in [
        (&lock, &any),
        (&any, &lock),
        (&any, &any),
        (&shared, &shared),
        (&campaign, &campaign),
    ] {
        let (first, token) = granted(&mut client, one.clone())?;
        let second = client.begin(other.clone());
        // A request that did not wait for its turn would come before the last of these writes.
        for _ in 0..3 {
            touch(stage, &mut client)?;
        }
        release(&mut client, first)?;
        // The API for any plugin may refuse the request, in place of waiting.
        if *other == any && client.reply(second)?["error"]["code"] == "held" {
            continue;
        }
        let next = number(&client.finish(second)?["token"])?;
        ensure(RULE, next > token, format!("{other} also got {token}"))?;
        client.ok(json!({"op": "set", "path": stage.root(), "data": "", "under": second}))?;
        release(&mut client, second)?;
    }
    Ok(())
}
