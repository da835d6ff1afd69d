//! The names of files and the keys of JSON that the first release used.

use std::fs;
use std::path::{Path, PathBuf};

use folkmoot_admin::addresses::ServerSpec;
use serde::Serialize;
use serde_json::Value;

use crate::failure::Failure;

/// Renames the files of new servers from `server-1/server.pem` to `member-1/member.pem`, and so on.
pub(crate) fn use_former_files(directory: &Path, servers: &[ServerSpec]) -> Result<(), Failure> {
    let rename = |id| {
        let own = directory.join(format!("member-{id}"));
        fs::rename(directory.join(format!("server-{id}")), &own)?;
        let mut config = fs::read_to_string(own.join("server.toml"))?;
        for (present, former) in [("server.pem", "member.pem"), ("server.key", "member.key")] {
            fs::rename(own.join(present), own.join(former))?;
            config = config.replace(&format!("{present:?}"), &format!("{former:?}"));
        }
        fs::write(own.join("server.toml"), config)?;
        fs::File::open(own.join("server.toml"))?.sync_all()
    };
    let renamed = servers.iter().try_for_each(|server| rename(server.id));
    renamed.map_err(|error| Failure::file(directory, &error))
}

/// Returns the path of the configuration in a directory of `folkmoot dev`.
pub(crate) fn dev_config(directory: &Path) -> PathBuf {
    let former = directory.join("member-1/server.toml");
    match former.exists() {
        true => former,
        false => directory.join("server-1/server.toml"),
    }
}

/// Returns the document with the key `former` beside each key `present`, at any depth.
pub(crate) fn with_former_key(document: &impl Serialize, present: &str, former: &str) -> Value {
    let mut document = crate::ui::to_value(document);
    let mut unvisited = vec![&mut document];
    while let Some(value) = unvisited.pop() {
        match value {
            Value::Array(values) => unvisited.extend(values),
            Value::Object(fields) => {
                if let Some(value) = fields.get(present).cloned() {
                    fields.insert(former.to_owned(), value);
                }
                unvisited.extend(fields.values_mut());
            }
            _ => {}
        }
    }
    document
}
