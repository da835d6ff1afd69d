//! Reads, finds, installs and mounts plugins, for all commands that need one.

pub(crate) mod capabilities;
pub(crate) mod mounting;
pub(crate) mod policy;
pub(crate) mod previous;
pub(crate) mod standard;

use std::path::Path;

pub(crate) use folkmoot_admin::inspect::plugins::{
    describes_itself_as, label, names_of, with_digest,
};
use folkmoot_client::{Digest, PluginInfo, PolicyConfig, Session, Zxid};
use folkmoot_core::state::kernel_nodes;
use folkmoot_proto::limits::Limits;
use serde_json::Value;
use wasmparser::{Parser, Payload};
use wit_component::ComponentEncoder;

use self::standard::Standard;
use crate::failure::{Code, Failure};
use crate::input::Bound;

/// The beginning of the names of the sections in which wit-bindgen records a module's interfaces.
const TYPE_SECTION: &str = "component-type";

/// The digits of a digest that no name of a plugin can take the place of.
const DIGEST_DIGITS: usize = 12;

/// Returns the standard plugin that a path names, unless there is such a file.
pub(crate) fn standard_instead_of(file: &Path) -> Option<Standard> {
    Standard::named(file.to_str()?).filter(|_| !file.is_file())
}

/// Reads a component, a standard plugin, or a core module from `cargo build`, which it encodes as a
/// component. The cluster examines the result, except for an empty file, which would not be sent.
pub(crate) fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    // The component can be meant for a cluster that allows larger ones than the default.
    read_at_most(file, Limits::default().components_bytes_max)
}

/// Does the same as [`read`], with the size limit of a cluster.
pub(crate) async fn read_for(session: &Session, file: &Path) -> Result<Vec<u8>, Failure> {
    let limits = kernel_nodes::limits();
    // The leader checks the size too, so the upload can go on without the limit.
    let node = session.get(limits.path()).await.ok();
    match node.and_then(|node| limits.decode(&node.data).ok()) {
        Some(limits) => read_at_most(file, limits.component_bytes_max.into()),
        None => read(file),
    }
}

fn read_at_most(file: &Path, bytes_max: u64) -> Result<Vec<u8>, Failure> {
    if let Some(plugin) = standard_instead_of(file) {
        return Ok(plugin.component.to_vec());
    }
    let bytes = Bound::Bytes(bytes_max).read(file)?;
    let component = if bytes.is_empty() {
        Err("is empty: it is not a component".to_owned())
    } else if Parser::is_core_wasm(&bytes) {
        encode(&bytes)
    } else {
        Ok(bytes)
    };
    component.map_err(|reason| {
        let text = format!("{} {reason}", file.display());
        Code::ComponentRefused.because(text)
    })
}

/// Encodes a core module as a component, or returns the end of a sentence about the module.
fn encode(module: &[u8]) -> Result<Vec<u8>, String> {
    let mut has_types = false;
    for payload in Parser::new(0).parse_all(module) {
        let payload = payload.map_err(|error| format!("is damaged: {error}"))?;
        if let Payload::CustomSection(section) = payload {
            has_types |= section.name().starts_with(TYPE_SECTION);
        }
    }
    if !has_types {
        let reason = "is a core module without the interfaces of a plugin: export the plugin, for \
                      example with `folkmoot_sdk::export!`, and keep the module's custom sections";
        return Err(reason.to_owned());
    }
    let mut encoder = ComponentEncoder::default();
    let component = encoder.module(module).and_then(ComponentEncoder::encode);
    component.map_err(|error| {
        format!(
            "cannot be encoded as a component ({error:#}): build it for wasm32-unknown-unknown, \
             with imports from folkmoot:plugin, folkmoot:access and folkmoot:host only"
        )
    })
}

/// Returns the name of a file without its extension.
pub(crate) fn stem(file: &Path) -> String {
    file.file_stem().unwrap_or_default().display().to_string()
}

/// Removes the name of a component that `wanted` gives, or all that this identity manages if it
/// gives none.
pub(crate) async fn remove(
    session: &Session,
    plugins: &[PluginInfo],
    digest: Digest,
    wanted: &str,
) -> Result<Zxid, Failure> {
    let names = Vec::from_iter(plugins.iter().filter(|other| other.digest == digest));
    let named = (names.iter()).find(|one| one.name == wanted || label(one) == wanted);
    // Leaders of earlier releases can remove only all names.
    Ok(match named.filter(|_| names.len() > 1) {
        Some(named) => session.remove_plugin_name(digest, &named.name).await?,
        None => session.remove_plugin(digest).await?,
    })
}

/// Removes a plugin that was not installed before. This is refused if somebody else uses it by now.
pub(crate) async fn remove_unless_in(before: &[PluginInfo], session: &Session, digest: Digest) {
    if with_digest(before, digest).is_none() {
        let _ = session.remove_plugin(digest).await;
    }
}

/// Finds a plugin as [`find`] does. A standard plugin is installed first, if the cluster has none of
/// its name, or only versions before the named one. Its name alone stands for the newest installed one.
pub(crate) async fn find_or_install(session: &Session, wanted: &str) -> Result<Digest, Failure> {
    let Some(plugin) = Standard::named(wanted) else {
        let found = find(&session.plugins().await?, wanted);
        return found.map_err(|failure| match advice_on_file(wanted) {
            Some(advice) if failure.code == Code::UnknownComponent => failure
                .code
                .because(format!("no plugin {wanted:?} is installed: {advice}")),
            _ => failure,
        });
    };
    let installed = plugin.install(session, wanted).await?;
    match plugin.among(&installed).as_slice() {
        [renamed] if renamed.name != plugin.name => Ok(renamed.digest),
        _ => {
            let chosen = match wanted == plugin.name {
                true => plugin.newest(&installed),
                false => plugin.nearest(wanted, installed.iter().map(label)),
            };
            find(&installed, chosen.as_deref().unwrap_or(wanted))
        }
    }
}

/// Returns the present plugin of a mount, map or detector, if `wanted` is its plain name. An earlier build
/// with that name only waits for a rollback, but a later one could be meant. Standard names keep their meaning.
pub(crate) async fn kept_plugin(
    session: &Session,
    present: Option<Digest>,
    wanted: &str,
) -> Result<Option<Digest>, Failure> {
    let Some(present) = present.filter(|_| Standard::named(wanted).is_none()) else {
        return Ok(None);
    };
    let plugins = session.plugins().await?;
    let mut named = plugins.iter().filter(|plugin| plugin.name == wanted);
    let Some(kept) = named.find(|plugin| plugin.digest == present) else {
        return Ok(None);
    };
    if let Some(later) = named.next_back() {
        let choices = [(kept, "in use"), (later, "installed later")]
            .map(|(plugin, state)| format!("  {}  {}, {state}", plugin.digest, label(plugin)));
        let text = format!("several plugins match {wanted:?}: choose one by its digest:");
        return Err(Failure::configuration(text).and_all(choices));
    }
    Ok(Some(present))
}

/// Returns the next step if a file was given instead of the name of a plugin.
fn advice_on_file(wanted: &str) -> Option<String> {
    let file = Path::new(wanted);
    if !file.is_file() {
        let advice = "there is no such file either, so check the path";
        return (file.extension()? == "wasm").then(|| advice.to_owned());
    }
    let is_plain = |c: char| c.is_alphanumeric() || "/._-".contains(c);
    let quoted = if wanted.chars().all(is_plain) {
        wanted.to_owned()
    } else {
        format!("'{}'", wanted.replace('\'', r"'\''"))
    };
    let name = stem(file);
    Some(format!(
        "run `folkmoot plugin install {quoted}` first, and then use the name {name:?}"
    ))
}

/// Finds a map's next policy. The plain name of its present standard policy upgrades nothing, although
/// another map or a preview may have brought a newer version.
pub(crate) async fn find_policy(
    session: &Session,
    before: Option<&PolicyConfig>,
    wanted: &str,
) -> Result<Digest, Failure> {
    if let Some(before) = before.filter(|_| Standard::named(wanted).is_some()) {
        let is_present = |it: &PluginInfo| it.digest == before.digest && it.name == wanted;
        if session.plugins().await?.iter().any(is_present) {
            return Ok(before.digest);
        }
    }
    match kept_plugin(session, before.map(|it| it.digest), wanted).await? {
        Some(kept) => Ok(kept),
        None => find_or_install(session, wanted).await,
    }
}

/// Returns the configuration that a policy takes over from the one before it: that of any version of
/// the same policy, and otherwise an empty one.
pub(crate) async fn kept_configuration(
    session: &Session,
    before: Option<PolicyConfig>,
    digest: Digest,
) -> Result<String, Failure> {
    let Some(before) = before else {
        return Ok(String::new());
    };
    let is_kept =
        before.digest == digest || share_a_name(&session.plugins().await?, before.digest, digest);
    Ok(if is_kept {
        before.configuration
    } else {
        String::new()
    })
}

/// Compares the names in the descriptions too, because that of a file often contains the version.
fn share_a_name(plugins: &[PluginInfo], one: Digest, other: Digest) -> bool {
    let others = names_of(plugins, other);
    names_of(plugins, one).into_iter().any(|one| {
        let description = serde_json::from_str::<Value>(&one.description).unwrap_or_default();
        let described = description.get("name").and_then(Value::as_str);
        others.iter().any(|other| {
            one.name == other.name || described.is_some_and(|name| describes_itself_as(other, name))
        })
    })
}

/// Finds a plugin by its name, by its name and version, or by the first digits of its digest. A version
/// stands for its latest installation, which [`Session::plugins`] lists last.
pub(crate) fn find(plugins: &[PluginInfo], wanted: &str) -> Result<Digest, Failure> {
    let matches: [fn(&PluginInfo, &str) -> bool; 4] = [
        |plugin, wanted| {
            wanted.len() >= DIGEST_DIGITS && plugin.digest.to_string().starts_with(wanted)
        },
        |plugin, wanted| plugin.name == wanted,
        |plugin, wanted| label(plugin) == wanted,
        |plugin, wanted| !wanted.is_empty() && plugin.digest.to_string().starts_with(wanted),
    ];
    let matching = matches.map(|matches| {
        let found = plugins.iter().filter(|plugin| matches(plugin, wanted));
        found.collect::<Vec<_>>()
    });
    let matching = matching.into_iter().find(|found| !found.is_empty());
    match matching.unwrap_or_default().as_slice() {
        [one, names @ ..] if names.iter().all(|name| name.digest == one.digest) => Ok(one.digest),
        [earlier @ .., latest]
            if (latest.name == wanted || label(latest) == wanted)
                && earlier.iter().all(|other| is_same_version(other, latest)) =>
        {
            Ok(latest.digest)
        }
        [] => {
            let text = format!("no plugin {wanted:?} is installed: see `folkmoot plugin list`");
            Err(Code::UnknownComponent.because(text).and(Standard::listed()))
        }
        several => {
            let several = several.iter();
            let choices = several.map(|plugin| format!("  {}  {}", plugin.digest, label(plugin)));
            Err(Failure::configuration(format!(
                "several plugins match {wanted:?}: choose one by its version or its digest:"
            ))
            .and_all(choices))
        }
    }
}

/// Returns the installation for which the name and the version of `plugin` stand.
pub(crate) fn latest(plugins: &[PluginInfo], plugin: &PluginInfo) -> Digest {
    let found = plugins.iter().rfind(|other| is_same_version(other, plugin));
    found.unwrap_or(plugin).digest
}

pub(crate) fn is_same_version(one: &PluginInfo, other: &PluginInfo) -> bool {
    one.name == other.name && one.version() == other.version()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_plugin_is_found_by_its_name_its_version_or_its_digest() {
        let plugin = |name: &str, version: u32, bytes: &[u8]| PluginInfo {
            digest: Digest::sha256(bytes),
            name: name.to_owned(),
            size: 1,
            description: json!({ "version": version.to_string() }).to_string(),
        };
        let digits = Digest::sha256(b"3").to_string();
        let plugins = [
            plugin("lock", 1, b"1"),
            plugin("lock", 2, b"2"),
            plugin("lock", 2, b"3"),
            plugin("counter", 1, b"4"),
            plugin("pay.lock", 2, b"3"),
            plugin(&digits[..12], 1, b"5"),
        ];
        for (wanted, found) in [
            ("counter", b"4"),
            ("counter@1", b"4"),
            ("lock@1", b"1"),
            ("lock@2", b"3"),
            ("pay.lock", b"3"),
            (&digits[..12], b"3"),
        ] {
            assert_eq!(
                find(&plugins, wanted),
                Ok(Digest::sha256(found)),
                "{wanted}"
            );
        }
        assert_eq!(find(&plugins[1..], "lock"), Ok(Digest::sha256(b"3")));
        let message = find(&plugins, "lock").unwrap_err().to_string();
        assert_eq!(message.matches("  lock@").count(), 3, "{message}");
        assert!(message.contains(&format!("{digits}  lock@2")), "{message}");
        for unknown in ["barrier", "lock@3", ""] {
            let failure = find(&plugins, unknown).unwrap_err();
            assert_eq!(failure.code, Code::UnknownComponent);
        }
    }

    #[test]
    fn versions_of_a_policy_share_the_installed_or_the_described_name() {
        let plugin = |(name, described): (&str, Option<&str>), bytes: &[u8]| PluginInfo {
            digest: Digest::sha256(bytes),
            name: name.to_owned(),
            size: 1,
            description: json!({ "name": described }).to_string(),
        };
        for (one, other, expected) in [
            (("p-0.1.0", Some("p")), ("p-0.2.0", Some("p")), true),
            (("p", Some("old")), ("p", Some("new")), true),
            (("p", Some("p")), ("q", Some("q")), false),
            (("p", None), ("q", None), false),
        ] {
            let plugins = [plugin(one, b"1"), plugin(other, b"2")];
            let found = share_a_name(&plugins, plugins[0].digest, plugins[1].digest);
            assert_eq!(found, expected, "{one:?} {other:?}");
        }
    }
}
