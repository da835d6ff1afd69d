//! The access document, certificates and tokens.

use std::path::Path;
use std::time::Duration;

use folkmoot_admin::access::files::{access_to_toml, read_access};
use folkmoot_admin::access::{Revocable, first_document};
use folkmoot_admin::certificates::{NewClient, issue_client_with_notes, key_hash};
use folkmoot_admin::{Admin, files, issued};
use folkmoot_client::Session;
use folkmoot_client::access::{AccessControl, Revocations, Role};

use crate::Result;

const DAY: Duration = Duration::from_secs(86_400);

pub async fn issue_and_revoke(admin: &Admin<'_>, session: &Session, authority: &Path) -> Result {
    let mut document = first_document();
    let shop = Role {
        members: vec!["shop/*".to_owned()],
        write: vec!["/shop".to_owned()],
        ..Role::default()
    };
    document.role.insert("shop".to_owned(), shop);
    let file = Path::new("./access.toml");
    files::replace(file, &access_to_toml(document, Revocations::default())?)?;
    let wanted = read_access(&[file.to_owned()], admin.note)?;
    assert!(!admin.apply_revoking(session, &wanted, true).await?.applied);
    let report = admin.apply_revoking(session, &wanted, false).await?;
    assert!(report.applied && report.changes.iter().any(|it| it.role() == Some("shop")));

    let new = NewClient {
        name: Some("shop/web".to_owned()),
        valid_for: Some(DAY),
        endpoints: admin.config.endpoints.clone(),
    };
    let files = issue_client_with_notes(authority, &new, Path::new("./shop"), admin.note)?;
    let key = key_hash(&files.certificate)?;
    let listed = issued::list(authority, admin.note)?;
    assert!(
        listed
            .iter()
            .any(|it| it.key == key && it.identity == "shop/web")
    );

    let token = admin.issue_token(session, "shop/api", DAY).await?;
    assert_eq!(Revocable::find(&token.token)?, Revocable::Token(token.hash));
    let secrets = [Revocable::Key(key), Revocable::Token(token.hash)];
    assert!(
        admin
            .revoke_all(session, &secrets, &listed, false)
            .await?
            .applied
    );
    let exported = AccessControl::new(session).export().await?;
    assert!(exported.versioned.document.unwrap().revoked.contains(&key));
    Ok(())
}
