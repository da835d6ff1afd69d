//! The files, the status and the servers of a cluster.

use std::path::Path;

use folkmoot_admin::addresses::{Addresses, ServerSpec};
use folkmoot_admin::backups::{Found, Restore};
use folkmoot_admin::init::{self, Plan, SEGMENT_BYTES};
use folkmoot_admin::join::Token;
use folkmoot_admin::servers::NewServer;
use folkmoot_admin::status::{ClusterStatus, ConsensusRole};
use folkmoot_admin::{Admin, Code};
use folkmoot_client::{ServerId, Zxid};

use crate::{LONG, Result};

const FIRST: ServerId = ServerId(1);

pub fn files(admin: &Admin<'_>, unused: &Addresses) -> Result {
    let server = ServerSpec {
        id: FIRST,
        addresses: unused.clone(),
    };
    let (plan, out) = (Plan::new(&[server], SEGMENT_BYTES), Path::new("./created"));
    let created = init::create(&plan, out, |_: &Path| Ok(()))?;
    assert_eq!(created.endpoints, [unused.client()]);
    assert_eq!(
        init::existing(&plan, out)?.unwrap().cluster,
        created.cluster
    );

    let restore = Restore {
        plan,
        directory: "./restored".into(),
        found: Found {
            nodes: 1,
            restored_zxid: Zxid(5),
            restored_time: None,
            loss: None,
        },
        accept_loss: false,
        after_zxid: Zxid(9),
    };
    let next = |known: Zxid| Some(Zxid(known.0 + 1));
    let restored = restore.run(next, |_: &Path, _: Zxid| Ok(()), admin.note)?;
    assert!(restored.zxid == Zxid(10) && restored.cluster != created.cluster);
    Ok(())
}

pub async fn operate(admin: &Admin<'_>, authority: &Path, unused: &Addresses) -> Result {
    status(admin).await?;
    assert_eq!(admin.transfer(Some(FIRST)).await?, (FIRST, FIRST));
    assert_eq!(admin.rotate_certificates(authority).await?, [FIRST]);
    let invited = invite(admin, authority, unused).await?;
    admin.remove_server(invited, false).await?;
    assert!(admin.status().await?.serving()?.listed(invited).is_none());
    Ok(())
}

/// A busy machine can cause problems, so this requires no healthy verdict.
async fn status(admin: &Admin<'_>) -> Result {
    let (status, expected) = ClusterStatus::settled(|| admin.status()).await?;
    let leader = status.serving()?;
    assert!(leader.role == ConsensusRole::Leader && leader.voters == [FIRST]);
    assert!(status.servers().map(|server| server.server).eq([FIRST]));
    assert!(
        status
            .behind(expected)
            .all(|it| it.applied_index < expected)
    );
    assert!(status.keys().contains_key(&FIRST));
    assert!(!status.standings(expected)[0].stop.safe);
    assert!(!status.checks(expected).is_empty());
    assert!(!status.headline(expected).title.is_empty());
    let refused = admin.check_rebuild(leader.cluster, FIRST).await;
    assert_eq!(refused.unwrap_err().code, Code::DataNeeded);
    Ok(())
}

async fn invite(admin: &Admin<'_>, authority: &Path, unused: &Addresses) -> Result<ServerId> {
    let new = NewServer {
        addresses: unused.clone(),
        observer: true,
        replaces: None,
        segment_bytes: SEGMENT_BYTES,
        valid_for: 12 * LONG,
        authority: authority.to_owned(),
        beside_bootstrap: Vec::new(),
    };
    let issued = admin.add_server(&new).await?;
    let directory = Path::new("./joined");
    let file = directory.with_extension("token");
    issued.save(&file)?;
    let token = Token::load(&file)?;
    assert!(
        admin
            .status()
            .await?
            .serving()?
            .listed(token.server)
            .is_some()
    );
    let mut config = token
        .client_config()
        .session_timeout(LONG)
        .request_timeout(LONG);
    config.connect_timeout = LONG;
    token.join(config, directory).await?;
    assert!(directory.join("server.toml").exists());
    Ok(issued.server)
}
