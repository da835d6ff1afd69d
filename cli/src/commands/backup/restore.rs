//! `folkmoot restore`: creates the files of a new cluster with the state of a backup.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

use chrono::SecondsFormat;
use folkmoot_client::Zxid;
use folkmoot_core::state::{State, View as _};
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_server::{
    Archives, BackupError, BackupFile, Place, Restored, Target, first_zxid, last_restore,
    record_restore, restored_path,
};
use serde_json::json;

use crate::args::Restore;
use crate::commands::backup::{self, progress};
use crate::commands::cluster::init::{self, Plan};
use crate::failure::{Failure, REFUSED};
use crate::ui::{Output, note};

pub(crate) async fn run(options: &Restore, out: Output) -> Result<(), Failure> {
    let (restored, places) = load(options).await?;
    let Restored {
        state,
        time,
        loss,
        known_zxid,
    } = restored;
    match &loss {
        Some(loss) if options.accept_loss => note(format!("warning: {loss}")),
        Some(loss) => {
            let text = format!("{loss}: to restore that state all the same, add --accept-loss");
            return Err(Failure::new(REFUSED, "backup-failed", text));
        }
        None => {}
    }
    let (last, nodes) = (state.position().zxid, state.counters().nodes);
    let zxid = begin_after(known_zxid.max(last), options, &places).await?;
    let plan = Plan {
        servers: &options.new.servers,
        segment_bytes: options.segment_bytes,
        limits: state.limits().clone(),
        authority: options.authority.clone(),
        restored: Some(zxid),
    };
    let cluster = init::create(&plan, &options.new.out, |directory| {
        write_state(&plan, directory, state, zxid)
    })?;
    for place in &places {
        if let Err(error) = record_restore(place, zxid).await {
            note(format!(
                "warning: cannot record this restore ({error}): pass --after-zxid {zxid} to the \
                 next one"
            ));
        }
    }
    let shown = options.new.out.display();
    let time = time.map(|time| time.to_rfc3339_opts(SecondsFormat::Millis, true));
    let moment = time
        .as_ref()
        .map_or(String::new(), |time| format!(", of {time}"));
    let text = format!(
        "Restored {nodes} nodes as of zxid {last}{moment} to cluster {cluster} in {shown}. Copy each \
         server's directory to its machine, add [backups] to its server.toml again, and start the \
         servers."
    );
    let warning = "Clients of the former cluster can still hold locks that are free in this one. \
                   Stop all former servers, and wait for the longest session timeout before you \
                   rely on locks.";
    let document = json!({
        "cluster": cluster,
        "directory": options.new.out,
        "nodes": nodes,
        "restored_zxid": last,
        "restored_time": time,
        "zxid": zxid,
        "loss": loss,
    });
    out.print_lines([&text, warning], &document)
}

/// Loads the requested state. Also returns the directories with the backups.
async fn load(options: &Restore) -> Result<(Restored, Vec<Place>), Failure> {
    let target = match (options.to_zxid, options.to_time) {
        (Some(zxid), _) => Target::Zxid(Zxid(zxid)),
        (None, Some(time)) => Target::Time(time.to_utc()),
        (None, None) => Target::Latest,
    };
    let (from, progress) = (&options.file, progress("read"));
    if !backup::is_single(from) {
        let place = Place::open(from).map_err(BackupError::from)?;
        let mut archives = Archives::open(&place, &progress).await?;
        let restored = archives.restore(target).await;
        for flaw in archives.flaws() {
            note(format!("warning: {flaw}"));
        }
        return Ok((restored?, archives.places()));
    }
    let state = backup::load(from, &progress).await?;
    if target != Target::Latest {
        let text = "a single backup contains one moment: give the directory with regular backups";
        return Err(Failure::configuration(text));
    }
    let restored = Restored {
        known_zxid: state.position().zxid,
        state,
        time: None,
        loss: None,
    };
    // A pipe has no directory.
    let file = match Place::local_path(from) {
        Some(path) => path.canonicalize().ok().filter(|path| path.is_file()),
        None => Some(from.clone()),
    };
    let place = file.as_deref().map(Place::of_file).transpose();
    Ok((restored, Vec::from_iter(place.map_err(BackupError::from)?)))
}

/// Returns the zxid at which the cluster begins, beyond those of all earlier clusters: fencing
/// tokens must not repeat. `known` is the highest one in the backups.
async fn begin_after(known: Zxid, options: &Restore, places: &[Place]) -> Result<Zxid, Failure> {
    let mut known = known.max(Zxid(options.after_zxid.unwrap_or_default()));
    for place in places {
        match last_restore(place).await {
            Ok(first) => known = known.max(first),
            Err(reason) => note(format!(
                "warning: earlier restores are unknown ({reason}): if there was one, restore with \
                 --after-zxid and its last zxid"
            )),
        }
    }
    // The cluster whose certificates continue can be a restored one.
    let former = options.authority.as_ref().and_then(|directory| {
        let bytes = fs::read(directory.join("bootstrap.json")).ok()?;
        Bootstrap::from_bytes(&bytes).ok()?.restored
    });
    let known = known.max(former.unwrap_or_default());
    first_zxid(known, SystemTime::now()).ok_or_else(|| {
        Failure::configuration(format!(
            "too few zxids are left after {known}: check --after-zxid"
        ))
    })
}

/// Writes the state at which the cluster begins to the directory of each server.
fn write_state(plan: &Plan<'_>, directory: &Path, state: State, zxid: Zxid) -> Result<(), Failure> {
    let bootstrap = directory.join("bootstrap.json");
    let bytes = fs::read(&bootstrap).map_err(|error| Failure::file(&bootstrap, &error))?;
    let renewed = state.renewed(bytes.into(), zxid);
    let mut state = renewed.map_err(Failure::configuration)?;
    let progress = progress("wrote");
    for server in plan.servers {
        let bootstrap = directory.join(format!("server-{}/bootstrap.json", server.id));
        let mut file = BackupFile::create(&restored_path(&bootstrap))?;
        file.write_state(&mut state, &progress)?;
        file.publish()?;
    }
    Ok(())
}
