//! Replacements of a mount's plugin, and the history of plugins.

use folkmoot_client::{ErrorKind, Lock, PluginLog, PluginUser, Replacement, Session};

use crate::Result;

pub async fn replace(session: &Session) -> Result {
    let installed = session.installations().await?;
    let find = |name: &str| installed.iter().find(|(plugin, _)| plugin.name == name);
    let (lock, first) = find("lock").ok_or("no lock")?;
    let (queue, _) = find("queue").ok_or("no queue")?;
    session.reinstall(lock.digest, "lock").await?;
    let later = session.installations().await?;
    let again = later.iter().find(|(plugin, _)| plugin.name == "lock");
    assert!(again.ok_or("no lock")?.1.zxid > first.zxid);

    let held = Lock::new(session, "/locks", "held").acquire().await?;
    let unrelated = Replacement::new(queue.digest);
    let refused = session.replace_plugin("/locks", unrelated.clone()).await;
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::MountInUse);
    let forced = unrelated.force(true).dry_run(true);
    session.replace_plugin("/locks", forced).await?;
    held.release().await?;

    let mut mounts = session.mounts().await?.into_iter();
    let mount = mounts.find(|it| it.path == "/locks").ok_or("no mount")?;
    let configured = Replacement::new(lock.digest)
        .config("{ }")
        .if_version(mount.version);
    let replaced = session.replace_plugin("/locks", configured.clone()).await?;
    assert!(replaced.zxid > mount.version);
    let late = session.replace_plugin("/locks", configured).await;
    assert_eq!(late.unwrap_err().kind(), ErrorKind::MountChanged);
    let previous = session.previous_plugin(PluginUser::Mount(mount.id)).await?;
    let previous = previous.ok_or("no previous plugin")?;
    assert_eq!(previous.digest, Some(lock.digest));
    assert_eq!(previous.configuration, mount.config.as_bytes());

    let mut log = PluginLog::new("/locks");
    log.select(vec![lock.digest]);
    assert_eq!(log.read(session).await?, Some(Vec::new()));
    assert!(!log.has_more() && log.term().0 > 0);
    Ok(())
}
