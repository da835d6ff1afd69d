//! Revoked identities, and dry runs.

use folkmoot_client::Session;
use folkmoot_client::access::{AccessControl, Document, Revocations, Role};

use crate::Result;

pub async fn revocations(session: &Session) -> Result {
    let control = AccessControl::new(session);
    let mut document = Document::default();
    let tried = control.dry_run(0, &document).await?;
    assert_eq!(tried.rejection().map(|(code, _)| code), Some("lock-out"));

    let admin = Role {
        members: vec!["client".to_owned()],
        manage: vec!["*".to_owned()],
        ..Role::default()
    };
    document.role.insert("admin".to_owned(), admin);
    let mut revoked = Revocations::default();
    revoked.identities.insert("pay/api".to_owned());
    let tried = control.dry_run_revoking(0, &document, &revoked).await?;
    assert_eq!(tried.rejection(), None);
    let version = control.replace_revoking(0, &document, &revoked).await?;
    let exported = control.export().await?;
    assert_eq!(exported.versioned.version, version);
    assert_eq!(exported.revocations, revoked);
    Ok(())
}
