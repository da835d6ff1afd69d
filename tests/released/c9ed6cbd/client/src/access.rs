//! The access document, tokens and quotas.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_client::access::*;
use folkmoot_client::*;

use crate::Result;

/// Returns a bearer token that protects nothing.
fn token() -> String {
    format!("folkmoot_{}", "0".repeat(64))
}

/// Returns the hash that a document has for the token.
fn hash() -> Digest {
    Digest::of(token().as_bytes())
}

fn list(text: &str) -> Vec<String> {
    vec![text.to_owned()]
}

fn document() -> Document {
    let admin = Role {
        members: list("client"),
        manage: list("*"),
        ..Role::default()
    };
    let pay = Role {
        members: list("pay/*"),
        write: list("/pay"),
        sessions: Some(5),
        ..Role::default()
    };
    assert!(pay.grants().eq([(Right::Write, "/pay")]));
    let quota = Quota {
        on: list("/pay"),
        nodes: Some(1),
        ..Quota::default()
    };
    let token = Token {
        identity: "pay/api".to_owned(),
        expires: WallTime(4_800_000_000_000),
    };
    Document {
        revoked: BTreeSet::new(),
        role: BTreeMap::from([("admin".to_owned(), admin), ("pay".to_owned(), pay)]),
        quota: BTreeMap::from([("pay".to_owned(), quota)]),
        token: BTreeMap::from([(hash(), token)]),
    }
}

pub async fn rights(config: &ClientConfig, session: &Session) -> Result {
    let control = AccessControl::new(session);
    let none: Versioned = control.document().await?;
    assert_eq!((none.version, none.document), (0, None));
    let mut document = document();
    assert_eq!(control.preview(0, &document).await?, Preview::default());
    assert_eq!(control.replace(0, &document).await?, 1);
    let error: AccessError = control.replace(0, &document).await.unwrap_err();
    assert_eq!(error, AccessError::Changed);
    assert!(!error.is_retryable() && !error.outcome_is_unknown());
    let decision: Decision = control.explain(Some("pay/a"), Right::Read, "/pay").await?;
    assert!(decision.permitted && Right::Write.includes(Right::Read));
    assert_eq!(Right::ALL.map(Right::name).len(), 4);
    assert_eq!("call".parse::<Right>()?.to_string(), "call");

    let bearer = ClientConfig::with_token(config.endpoints.clone(), config.ca.clone(), &token());
    let team = Client::connect(bearer.clone()).await?;
    let team = team.open_session().await?;
    let me: Whoami = AccessControl::new(&team).whoami().await?;
    assert_eq!(me.credential.identity, "pay/api");
    assert_eq!(me.credential.proof.hash(), Some(hash()));
    assert_eq!(team.denial(), None);

    let refusal = async |path| match team.create(path, "", NodeKind::PERSISTENT).await {
        Err(WriteError::Refused(refusal)) => refusal,
        other => panic!("{other:?}"),
    };
    team.create("/pay", "", NodeKind::PERSISTENT).await?;
    let (full, denied) = (refusal("/pay/a").await, refusal("/shop").await);
    assert!(full.is_quota_exceeded() && !full.is_memory_full() && denied.is_access_denied());
    let read = team.get("/ttl").await;
    assert!(matches!(read, Err(ReadError::Refused(refusal)) if refusal.is_access_denied()));
    let usages: Usages = control.usages().await?;
    let Gauge { used, limit } = usages.quotas["pay"].nodes;
    assert_eq!((used, limit), (1, Some(1)));

    document.revoked.insert(hash());
    let preview: Preview = control.preview(1, &document).await?;
    assert_eq!((preview.cut, preview.sessions[0].session), (1, team.id()));
    control.replace(1, &document).await?;
    let refused: ConnectError = Client::connect(bearer).await.err().ok_or("admitted")?;
    assert!(refused.denial().is_some());
    Ok(())
}
