//! Settings that are valid, but cannot be meant. They do not prevent a start, because a
//! configuration that has started a server must keep doing so.

use std::path::{Component, Path, PathBuf};

use super::ServerConfig;
use crate::store::Store;

/// Describes each mistake in a configuration whose paths are still relative to `directory`.
pub(super) fn find(config: &ServerConfig, directory: &Path) -> Vec<String> {
    let mut mistakes = Vec::new();
    if let Some(gateway) = &config.zookeeper
        && gateway.listen.is_none()
        && gateway.tls.is_none()
    {
        let text = "[zookeeper] has no address, so ZooKeeper's clients cannot connect: set \
                    zookeeper.listen or zookeeper.tls.listen, or remove the table";
        mistakes.push(text.to_owned());
    }
    let backups = config.backups.as_ref().map(|it| ("backups", &it.directory));
    let audit = config.audit.as_ref().map(|it| ("audit", &it.directory));
    for (table, location) in backups.into_iter().chain(audit) {
        if let Some(flaw) = flaw(location, directory, &config.data) {
            mistakes.push(format!(
                "{table}.directory is {location:?}, which {flaw}: use an absolute path outside the \
                 data directory, or s3://BUCKET/DIRECTORY"
            ));
        }
    }
    mistakes
}

fn flaw(location: &str, directory: &Path, data: &Path) -> Option<&'static str> {
    if matches!(location.trim(), "" | "." | "./") {
        return Some("is the directory of the configuration itself");
    }
    if location.trim().trim_matches(['"', '\'']) != location {
        return Some("begins or ends with a space or a quotation mark");
    }
    let has_variable = ["/$", "${", "$(", "{{"]
        .iter()
        .any(|it| location.contains(it));
    if has_variable || location.starts_with(['~', '$', '%']) {
        return Some("has a ~ or a variable that the server does not expand");
    }
    let Some(path) = Store::local_path(Path::new(location)) else {
        return (!Store::is_bucket(location)).then_some("is not the URL of a directory or of S3");
    };
    let first = location.split('/').next().unwrap_or_default();
    if path.is_relative() && (first.contains([':', '\\']) || location.starts_with("s3//")) {
        return Some("looks like a URL or another machine, but is a local directory");
    }
    let is_inside = normal(&directory.join(path)).starts_with(normal(&directory.join(data)));
    is_inside.then_some("is in the data directory, and would be lost with it")
}

/// Returns an absolute path without `..`. It follows no links, because a network share can hang.
fn normal(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let mut normal = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            normal.pop();
        } else {
            normal.push(part);
        }
    }
    normal
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_locations_that_cannot_be_meant_have_a_flaw() {
        let check = |location: &str| flaw(location, Path::new("/srv/one"), Path::new("data"));
        for (locations, reason) in [
            ("| |.", "configuration itself"),
            (" /mnt|/mnt\n|'/mnt'", "a space"),
            ("~|~/b|$HOME/b|/mnt/b-${POD}|s3://b/$POD", "expand"),
            ("gs://b/c|nfs://host/b|s3://|file://mnt/b", "not the URL"),
            ("s3:/b|s3:b|s3//b|host:/b|C:\\b", "looks like"),
            ("data|./data/b|../one/data/b|file:///srv/one/data", "lost"),
        ] {
            for location in locations.split('|') {
                assert!(
                    check(location).expect(location).contains(reason),
                    "{location}"
                );
            }
        }
        for location in "b|data-b|data/../b|./a:b|/mnt/a:b~|/mnt/c$|s3://b/c|file:///b".split('|') {
            assert_eq!(check(location), None, "{location}");
        }
    }
}
