//! The types and functions of access control and certificates.

mod access {
    use std::collections::BTreeSet;
    use std::fmt::Debug;
    use std::time::Duration;

    use folkmoot_admin::access::{
        Change, InUse, NewToken, Report, Revocable, SHORT_KEY_DIGITS, Secret, first_document,
        in_use,
    };
    use folkmoot_admin::issued::Listed;
    use folkmoot_admin::{Admin, Failure};
    use folkmoot_client::access::{CutSession, Document, Proof};
    use folkmoot_client::{Digest, Session, SessionInfo, WallTime};
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    const _: usize = SHORT_KEY_DIGITS;

    structs! {
        NewToken [Clone, Debug, Serialize, DeserializeOwned] {
            token: String, hash: Digest, identity: String, expires_ms: WallTime,
        }
        InUse [Clone, Debug, Default, Serialize, DeserializeOwned] {
            identity: String, proof: Proof, sessions: u64, cut: u64, hosts: BTreeSet<String>,
        }
        Report [Clone, Debug, Serialize, DeserializeOwned] {
            version: u64, applied: bool, changes: Vec<Change>, cut: u64, sessions: Vec<CutSession>,
            warnings: Vec<String>, refused: Option<Failure>,
        }
        Change [Clone, Debug, Ord, Serialize, DeserializeOwned] {
            entry: String, added: bool, item: String,
        }
    }
    enums! {
        Revocable [Clone, Debug, Eq] {
            Key(value: Digest), ServerKey(value: Digest), AnyKey(value: Digest),
            Token(value: Digest), Hash(value: Digest), Name(value: String),
            UnseenName(value: String),
        }
        Secret [Copy, Debug, Eq] { Key(value: Digest), Token(value: Digest), Hash(value: Digest) }
    }
    functions! {
        in_use(Vec<SessionInfo>) -> Vec<InUse>;
        Admin::issue_token(&Admin, &Session, &str, Duration).await -> Result<NewToken, Failure>;
        first_document() -> Document;
        Admin::apply_revoking(&Admin, &Session, &_, bool).await -> Result<Report, Failure>;
        Admin::revoke_all(
            &Admin, &Session, &[Revocable], &[Listed], bool,
        ).await -> Result<Report, Failure>;
        Revocable::find(&str) -> Result<Revocable, Failure>;
        Secret::find(&str) -> Result<Secret, Failure>;
        Secret::hash(Secret) -> Digest;
        Admin::revoke_secrets(&Admin, &Session, &[Secret], bool).await -> Result<Report, Failure>;
        Admin::apply_access(&Admin, &Session, &Document, bool).await -> Result<Report, Failure>;
        Change::role(&Change) -> Option<&str>;
        Change::identity(&Change) -> Option<&str>;
    }
}

mod files {
    use std::path::PathBuf;

    use folkmoot_admin::access::files::{access_to_toml, read, read_access, to_toml};
    use folkmoot_admin::{Failure, Notes};
    use folkmoot_client::access::{Document, Revocations};

    functions! {
        access_to_toml(Document, Revocations) -> Result<String, Failure>;
        read_access(&[PathBuf], Notes) -> Result<_, Failure>;
        to_toml(Document) -> Result<String, Failure>;
        read(&[PathBuf], Notes) -> Result<Document, Failure>;
    }
}

mod bearer {
    use folkmoot_admin::Failure;
    use folkmoot_admin::bearer::new_token;
    use folkmoot_client::Digest;

    functions! {
        new_token() -> Result<(String, Digest), Failure>;
    }
}

mod certificates {
    use std::error::Error;
    use std::fmt::Debug;
    use std::path::{Path, PathBuf};
    use std::str::FromStr;
    use std::time::Duration;

    use folkmoot_admin::certificates::{
        Issued, NewClient, Owner, UnknownOwner, issue_client, issue_client_with_notes,
        issue_server, issue_server_with_notes, key_hash, root_config, root_config_with_notes,
    };
    use folkmoot_admin::{Admin, Failure, Notes};
    use folkmoot_client::{ClientConfig, Digest, ServerId};
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    structs! {
        Issued [Clone, Debug, Serialize, DeserializeOwned] {
            certificate: PathBuf, key: PathBuf, context: Option<PathBuf>,
        }
        NewClient [Clone, Debug, Default] {
            name: Option<String>, valid_for: Option<Duration>, endpoints: Vec<String>,
        }
    }
    open_structs! {
        UnknownOwner [Clone, Debug, Eq, Error] { text: String }
    }
    enums! {
        Owner [Copy, Debug, Serialize, DeserializeOwned, FromStr] {
            Client, Server(value: ServerId),
        }
    }
    functions! {
        Owner::parse(&str) -> Result<Owner, UnknownOwner>;
        issue_server_with_notes(&Path, ServerId, &Path, Notes) -> Result<Issued, Failure>;
        issue_client_with_notes(&Path, &NewClient, &Path, Notes) -> Result<Issued, Failure>;
        root_config_with_notes(&Path, Vec<String>, Notes) -> Result<ClientConfig, Failure>;
        key_hash(&Path) -> Result<Digest, Failure>;
        Admin::rotate_certificates(&Admin, &Path).await -> Result<Vec<ServerId>, Failure>;
        issue_server(&Path, ServerId, &Path) -> Result<Issued, Failure>;
        issue_client(&Path, &NewClient, &Path) -> Result<Issued, Failure>;
        root_config(&Path, Vec<String>) -> Result<ClientConfig, Failure>;
    }
}

mod issued {
    use std::fmt::Debug;
    use std::path::Path;

    use folkmoot_admin::issued::{Listed, list};
    use folkmoot_admin::{Failure, Notes};
    use folkmoot_client::{Digest, WallTime};
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    structs! {
        Listed [Clone, Debug, Eq, Serialize, DeserializeOwned] {
            identity: String, key: Digest, issued_ms: WallTime, expires_ms: WallTime,
        }
    }
    functions! {
        list(&Path, Notes) -> Result<Vec<Listed>, Failure>;
    }
}
