//! The files of a new cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
use folkmoot_proto::limits::{Limits, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
use folkmoot_proto::servers::FEATURE_LEVEL;
use folkmoot_proto::{ClusterId, Digest, WallTime, Zxid};
use serde::{Deserialize, Serialize};

use crate::addresses::{self, ServerSpec};
use crate::certificates::context_toml;
use crate::files::{self, PUBLIC, create_directory, write};
use crate::pki::Authority;
use crate::{Failure, issued};

/// The default size of a log segment.
pub const SEGMENT_BYTES: u64 = 64 * 1024 * 1024;

/// The directory inside the new one, in which its files are prepared.
const PARTIAL: &str = "partial";

/// A cluster to create.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Plan {
    pub servers: Vec<ServerSpec>,
    pub segment_bytes: u64,
    pub limits: Limits,
    /// The directory of another cluster whose authority to use.
    pub authority: Option<PathBuf>,
    /// The first zxid, if the cluster begins with the state of a backup.
    pub restored: Option<Zxid>,
    /// The directory or URL for the audit log of each server, if they have one.
    #[serde(default)]
    pub audit: Option<String>,
}

impl Plan {
    /// Returns the plan of an empty cluster with an authority of its own.
    pub fn new(servers: &[ServerSpec], segment_bytes: u64) -> Self {
        Self {
            servers: servers.to_vec(),
            segment_bytes,
            limits: Limits::default(),
            authority: None,
            restored: None,
            audit: None,
        }
    }

    fn endpoints(&self) -> Vec<String> {
        let servers = self.servers.iter();
        servers.map(|server| server.addresses.client()).collect()
    }

    fn founders(&self) -> Vec<BootstrapServer> {
        let servers = self.servers.iter().map(|server| BootstrapServer {
            id: server.id,
            peer_address: server.addresses.peer(),
            client_address: server.addresses.client(),
        });
        servers.collect()
    }

    fn created(&self, cluster: ClusterId, directory: &Path) -> Created {
        Created {
            cluster,
            directory: directory.to_owned(),
            endpoints: self.endpoints(),
            folder: directory.to_owned(),
        }
    }
}

/// A cluster whose files were created.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Created {
    pub cluster: ClusterId,
    pub directory: PathBuf,
    pub endpoints: Vec<String>,
    /// The first release's name of `directory`.
    folder: PathBuf,
}

/// Creates the directory with all its files, or nothing. `complete` can add further ones.
pub fn create(
    plan: &Plan,
    out: &Path,
    complete: impl FnOnce(&Path) -> Result<(), Failure>,
) -> Result<Created, Failure> {
    check(plan)?;
    let occupied = || {
        Failure::configuration(format!(
            "{} is not empty, and was not changed: choose another directory",
            out.display()
        ))
    };
    let failed = |error: std::io::Error| Failure::file(out, &error);
    let partial = out.join(PARTIAL);
    if files::entries(out).map_err(failed)? > 0 {
        return Err(match partial.is_dir() {
            true => occupied().and(format!(
                "An unfinished `folkmoot init` or `folkmoot restore` leaves {}. Unless that command \
                 still runs, delete its files, and try again",
                partial.display()
            )),
            false => occupied(),
        });
    }
    let is_new = !out.exists();
    create_directory(out)?;
    // Of two commands at the same time, only one creates it while it is the only entry.
    fs::create_dir(&partial).map_err(failed)?;
    let fill = || {
        if files::entries(out).map_err(failed)? > 1 {
            return Err(occupied());
        }
        let cluster = write_all(plan, &partial)?;
        complete(&partial)?;
        files::move_files(&partial, out).map_err(failed)?;
        Ok(plan.created(cluster, out))
    };
    fill().inspect_err(|_| files::discard(&partial, is_new))
}

/// Returns the cluster that [`create`] has written to the directory, if any. Fails if that cluster
/// began with other servers than the plan's, or if its creation was interrupted.
pub fn existing(plan: &Plan, out: &Path) -> Result<Option<Created>, Failure> {
    check(plan)?;
    let refused = |reason: &str| Failure::configuration(format!("{} {reason}", out.display()));
    if out.join(PARTIAL).exists() {
        return Err(refused(
            "has the files of an unfinished `folkmoot init`: unless that still runs, delete them",
        ));
    }
    let file = out.join("bootstrap.json");
    let bytes = match folkmoot_io::input::read(&file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes.map_err(|error| Failure::file(&file, &error))?,
    };
    let bootstrap = Bootstrap::from_bytes(&bytes)
        .map_err(|error| Failure::configuration(format!("{}: {error}", file.display())))?;
    let (found, planned) = (&bootstrap.servers, plan.founders());
    if found.len() != planned.len() || !planned.iter().all(|server| found.contains(server)) {
        return Err(refused(
            "has a cluster that began with other servers: name those, and change them with \
             `folkmoot cluster`",
        ));
    }
    Ok(Some(plan.created(bootstrap.cluster, out)))
}

fn check(plan: &Plan) -> Result<(), Failure> {
    let mut ids: Vec<_> = plan.servers.iter().map(|server| server.id).collect();
    ids.sort_unstable();
    ids.dedup();
    if ids.len() != plan.servers.len() {
        return Err(Failure::configuration("two servers have the same id"));
    }
    if ![1, 3, 5].contains(&ids.len()) {
        return Err(Failure::configuration(format!(
            "a cluster has 1, 3 or 5 servers, not {}: an even number tolerates no more failures \
             than the odd number below it",
            ids.len()
        )));
    }
    addresses::check_together(&plan.servers)?;
    check_segment(plan.segment_bytes)
}

pub(crate) fn check_segment(bytes: u64) -> Result<(), Failure> {
    if !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&bytes) || !bytes.is_multiple_of(4096) {
        return Err(Failure::configuration(format!(
            "the size of a segment is a multiple of 4096, from {SEGMENT_BYTES_MIN} to \
             {SEGMENT_BYTES_MAX} bytes, such as 64MiB"
        )));
    }
    Ok(())
}

fn write_all(plan: &Plan, directory: &Path) -> Result<ClusterId, Failure> {
    let mut authority = match &plan.authority {
        Some(former) => Authority::load(former)?,
        None => Authority::generate()?,
    };
    // The list accompanies the key. So the new one is complete, even if the former one is read-only.
    let former = plan.authority.as_ref().map(|at| at.join(issued::FILE));
    if let Some(file) = former.filter(|file| file.exists()) {
        // The list grows with each certificate, so no size is a mistake.
        let list = fs::read(&file).map_err(|error| Failure::file(&file, &error))?;
        write(&directory.join(issued::FILE), list, PUBLIC)?;
    }
    authority.register.directories.push(directory.to_owned());
    let ca = &authority.credentials.certificate;
    let bootstrap = bootstrap(plan, unique_id(ca));
    let bytes = bootstrap.to_bytes();
    write(&directory.join("bootstrap.json"), &bytes, PUBLIC)?;
    let own = &authority.credentials;
    own.write(&directory.join("ca.pem"), &directory.join("ca.key"))?;
    let client = authority.client()?;
    client.write(&directory.join("client.pem"), &directory.join("client.key"))?;
    let context = context_toml(plan.endpoints())?;
    write(&directory.join("context.toml"), context, PUBLIC)?;
    for server in &plan.servers {
        let own = directory.join(format!("server-{}", server.id));
        create_directory(&own)?;
        let credentials = authority.server(server.id)?;
        credentials.write(&own.join("server.pem"), &own.join("server.key"))?;
        write(&own.join("ca.pem"), ca, PUBLIC)?;
        write(&own.join("bootstrap.json"), &bytes, PUBLIC)?;
        let mut config = server_toml(server, plan.segment_bytes);
        if let Some(directory) = &plan.audit {
            let directory = toml::Value::from(directory.as_str());
            config += &format!("\n[audit]\ndirectory = {directory}\nkeep_bytes = \"4GiB\"\n");
        }
        write(&own.join("server.toml"), config, PUBLIC)?;
    }
    Ok(bootstrap.cluster)
}

/// A digest of the authority and the time serves as a random id.
fn unique_id(ca: &str) -> ClusterId {
    let Digest(unique) = Digest::sha256(format!("{ca}{}", now().0).as_bytes());
    ClusterId(unique.first_chunk().copied().unwrap_or_default())
}

fn now() -> WallTime {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    WallTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Returns the content of the bootstrap file.
pub fn bootstrap(plan: &Plan, cluster: ClusterId) -> Bootstrap {
    Bootstrap {
        cluster,
        created: now(),
        servers: plan.founders(),
        limits: plan.limits.clone(),
        restored: plan.restored,
        feature_level: Some(FEATURE_LEVEL),
        grants_from: None,
    }
}

/// Returns the configuration of a new server. A valid address has no character that TOML escapes.
pub(crate) fn server_toml(ServerSpec { id, addresses }: &ServerSpec, segment_bytes: u64) -> String {
    let [peer_listen, client_listen] = addresses.listen();
    let (peer, client) = (addresses.peer(), addresses.client());
    format!(
        r#"id = {id}
data = "data"
bootstrap = "bootstrap.json"

[peer]
listen = "{peer_listen}"
advertise = "{peer}"

[client]
listen = "{client_listen}"
advertise = "{client}"

[tls]
ca = "ca.pem"
certificate = "server.pem"
key = "server.key"

[log]
segment_bytes = {segment_bytes}
"#
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_files_can_be_read_and_are_never_overwritten() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("cluster");
        let servers = ["1=127.0.0.1:1/2", "2=127.0.0.1:3/4", "3=127.0.0.1:5/6"];
        let plan = Plan::new(
            &servers.map(|text| text.parse().unwrap()),
            SEGMENT_BYTES_MIN,
        );
        let cluster = create(&plan, &directory, |_| Ok(())).unwrap().cluster;

        let bytes = fs::read(directory.join("server-2/bootstrap.json")).unwrap();
        assert_eq!(bytes, fs::read(directory.join("bootstrap.json")).unwrap());
        let bootstrap = Bootstrap::from_bytes(&bytes).unwrap();
        assert_eq!((bootstrap.cluster, bootstrap.servers.len()), (cluster, 3));
        for key in ["ca.key", "client.key", "server-1/server.key"] {
            let permissions = fs::metadata(directory.join(key)).unwrap().permissions();
            assert_eq!(permissions.mode() & 0o777, 0o600, "{key}");
        }
        let config = fs::read_to_string(directory.join("server-3/server.toml")).unwrap();
        let config: toml::Table = config.parse().unwrap();
        assert_eq!(config["client"]["advertise"].as_str(), Some("127.0.0.1:6"));
        let context = folkmoot_client::ContextChoice {
            context: Some(directory.join("context.toml")),
            ..Default::default()
        };
        assert_eq!(context.resolve().unwrap().endpoints.len(), 3);

        let again = create(&plan, &directory, |_| Ok(())).unwrap_err();
        assert!(again.message.contains("is not empty"), "{again:?}");
        assert_eq!(bytes, fs::read(directory.join("bootstrap.json")).unwrap());
    }

    #[test]
    fn the_files_of_a_killed_command_are_named_and_kept() {
        let directory = tempfile::tempdir().unwrap();
        let partial = directory.path().join(PARTIAL);
        fs::create_dir(&partial).unwrap();
        let plan = Plan::new(&["1=127.0.0.1:1/2".parse().unwrap()], SEGMENT_BYTES_MIN);
        let error = create(&plan, directory.path(), |_| Ok(())).unwrap_err();
        let named = format!("`folkmoot restore` leaves {}", partial.display());
        assert!(error.to_string().contains(&named), "{error:?}");
        assert!(partial.exists());
    }

    #[test]
    fn only_a_complete_cluster_of_the_same_servers_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let out = directory.path();
        let plan = |servers: &str| {
            let servers = servers.split(',').map(|text| text.parse().unwrap());
            Plan::new(&servers.collect::<Vec<_>>(), SEGMENT_BYTES_MIN)
        };
        let same = plan("1=a:1/2,2=b:1/2,3=c:1/2");
        assert!(existing(&same, out).unwrap().is_none());
        let cluster = create(&same, out, |_| Ok(())).unwrap().cluster;

        let reordered = plan("3=c:1/2,1=a:1/2,2=b:1/2");
        assert_eq!(existing(&reordered, out).unwrap().unwrap().cluster, cluster);
        for other in ["1=a:1/2", "1=a:1/2,2=b:1/2,3=c:1/3"] {
            let error = existing(&plan(other), out).unwrap_err();
            assert!(error.message.contains("other servers"), "{error:?}");
        }
        fs::create_dir(out.join(PARTIAL)).unwrap();
        let error = existing(&same, out).unwrap_err();
        assert!(error.message.contains("unfinished"), "{error:?}");
    }

    #[test]
    fn an_authority_with_a_long_list_of_certificates_continues() {
        let parent = tempfile::tempdir().unwrap();
        let [former, new] = ["former", "new"].map(|name| parent.path().join(name));
        let mut plan = Plan::new(&["1=127.0.0.1:1/2".parse().unwrap()], SEGMENT_BYTES_MIN);
        create(&plan, &former, |_| Ok(())).unwrap();
        let size = folkmoot_io::input::FILE_BYTES_MAX + 1;
        fs::write(former.join(issued::FILE), vec![b'\n'; size as usize]).unwrap();
        plan.authority = Some(former);
        create(&plan, &new, |_| Ok(())).unwrap();
        assert!(fs::metadata(new.join(issued::FILE)).unwrap().len() > size);
    }

    #[test]
    fn an_even_number_of_servers_is_refused() {
        let servers = ["1=h:1/2", "2=h:3/4"].map(|text| text.parse().unwrap());
        let plan = Plan::new(&servers, SEGMENT_BYTES_MIN);
        let error = create(&plan, Path::new("/nonexistent/never"), |_| Ok(())).unwrap_err();
        assert!(error.message.contains("1, 3 or 5"), "{error:?}");
    }
}
