//! `folkmoot init`: creates the files of a new cluster.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::{ClusterId, Digest, WallTime, Zxid};
use folkmoot_server::ServerConfig;
use folkmoot_server::config::{Endpoint, Log, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, Tls};
use serde_json::json;

use crate::args;
use crate::commands::cluster::addresses;
pub(crate) use crate::commands::cluster::addresses::ServerSpec;
use crate::commands::cluster::directory;
use crate::commands::cluster::pki::{Authority, Credentials};
use crate::failure::Failure;
use crate::ui::Output;

/// The default size of a log segment.
pub(crate) const SEGMENT_BYTES: u64 = 64 * 1024 * 1024;

pub(crate) struct Plan<'a> {
    pub(crate) servers: &'a [ServerSpec],
    pub(crate) segment_bytes: u64,
    pub(crate) limits: Limits,
    /// The directory of another cluster whose authority and client certificate to use.
    pub(crate) authority: Option<PathBuf>,
    /// The first zxid, if the cluster begins with the state of a backup.
    pub(crate) restored: Option<Zxid>,
}

pub(crate) fn run(init: &args::Init, output: Output) -> Result<(), Failure> {
    let (servers, noun) = match init.members.is_empty() {
        true => (&init.new.servers, "server"),
        false => (&init.members, "member"),
    };
    let plan = Plan {
        servers,
        segment_bytes: init.segment_bytes,
        limits: Limits::default(),
        authority: None,
        restored: None,
    };
    let cluster = create(&plan, &init.new.out, |directory| {
        crate::renamed::use_former_files(directory, &init.members)
    })?;
    let endpoints: Vec<_> = servers.iter().map(|of| of.addresses.client()).collect();
    let out = init.new.out.display();
    let mut lines = vec![format!(
        "Created cluster {cluster} in {out}. Start its servers with:"
    )];
    for ServerSpec { id, .. } in servers {
        lines.push(format!(
            "  folkmoot server --config {out}/{noun}-{id}/server.toml"
        ));
    }
    lines.push(format!(
        "Connect with --context {out}/context.toml. Keep {out}/ca.key secret: it can create \
         certificates for servers and clients."
    ));
    lines.push(
        "Once the servers run, `folkmoot plugin install --standard` adds locks, elections and the \
         other standard plugins."
            .to_owned(),
    );
    let document = json!({
        "cluster": cluster,
        "directory": init.new.out,
        "folder": init.new.out,
        "endpoints": endpoints,
    });
    output.print_lines(lines, &document)
}

/// Creates the directory with all its files, or nothing. `complete` can add further ones.
pub(crate) fn create(
    plan: &Plan<'_>,
    out: &Path,
    complete: impl FnOnce(&Path) -> Result<(), Failure>,
) -> Result<ClusterId, Failure> {
    check(plan)?;
    let occupied = || {
        Failure::configuration(format!(
            "{} is not empty, and was not changed: choose another directory",
            out.display()
        ))
    };
    let failed = |error: std::io::Error| Failure::file(out, &error);
    if directory::entries(out).map_err(failed)? > 0 {
        return Err(occupied());
    }
    let is_new = !out.exists();
    create_directory(out)?;
    // Of two commands at the same time, only one creates it while it is the only entry.
    let partial = out.join("partial");
    fs::create_dir(&partial).map_err(failed)?;
    let fill = || {
        if directory::entries(out).map_err(failed)? > 1 {
            return Err(occupied());
        }
        let cluster = write_all(plan, &partial)?;
        complete(&partial)?;
        directory::move_files(&partial, out).map_err(failed)?;
        Ok(cluster)
    };
    fill().inspect_err(|_| {
        let _ = fs::remove_dir_all(&partial);
        if is_new {
            let _ = fs::remove_dir(out);
        }
    })
}

fn check(plan: &Plan<'_>) -> Result<(), Failure> {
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
    addresses::check_together(plan.servers)?;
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

fn write_all(plan: &Plan<'_>, directory: &Path) -> Result<ClusterId, Failure> {
    let authority = match &plan.authority {
        Some(former) => Authority::load(former)?,
        None => Authority::generate()?,
    };
    let ca = &authority.credentials.certificate;
    let bootstrap = bootstrap(plan, ca);
    let bytes = bootstrap.to_bytes();
    write(&directory.join("bootstrap.json"), &bytes, PUBLIC)?;
    write_credentials(directory, "ca", &authority.credentials)?;
    let client = authority.client()?;
    write_credentials(directory, "client", &client)?;
    write_context(directory, plan)?;
    for server in plan.servers {
        let own = directory.join(format!("server-{}", server.id));
        create_directory(&own)?;
        let credentials = authority.server(server.id)?;
        write_credentials(&own, "server", &credentials)?;
        write(&own.join("ca.pem"), ca.as_bytes(), PUBLIC)?;
        write(&own.join("bootstrap.json"), &bytes, PUBLIC)?;
        write(
            &own.join("server.toml"),
            server_toml(server, plan.segment_bytes)?.as_bytes(),
            PUBLIC,
        )?;
    }
    Ok(bootstrap.cluster)
}

fn bootstrap(plan: &Plan<'_>, ca: &str) -> Bootstrap {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let created = since.map_or(0, |since| {
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    });
    // A digest of the authority and the time serves as a random id.
    let unique = format!("{ca}{created}");
    let mut cluster = [0; 16];
    for (byte, of) in cluster.iter_mut().zip(Digest::of(unique.as_bytes()).0) {
        *byte = of;
    }
    let servers = plan.servers.iter().map(|server| BootstrapServer {
        id: server.id,
        peer_address: server.addresses.peer(),
        client_address: server.addresses.client(),
    });
    Bootstrap {
        cluster: ClusterId(cluster),
        created: WallTime(created),
        servers: servers.collect(),
        limits: plan.limits.clone(),
        restored: plan.restored,
    }
}

pub(crate) fn server_toml(server: &ServerSpec, segment_bytes: u64) -> Result<String, Failure> {
    let [peer, client] = server.addresses.listen();
    let config = ServerConfig {
        id: server.id,
        data: PathBuf::from("data"),
        bootstrap: PathBuf::from("bootstrap.json"),
        protocol: None,
        peer: Endpoint {
            listen: peer,
            advertise: server.addresses.peer(),
        },
        client: Endpoint {
            listen: client,
            advertise: server.addresses.client(),
        },
        tls: Tls {
            ca: PathBuf::from("ca.pem"),
            certificate: PathBuf::from("server.pem"),
            key: PathBuf::from("server.key"),
        },
        log: Log { segment_bytes },
        memory: folkmoot_server::config::Memory::default(),
        zookeeper: None,
        backups: None,
    };
    toml::to_string(&config).map_err(Failure::configuration)
}

fn write_context(directory: &Path, plan: &Plan<'_>) -> Result<(), Failure> {
    let context = folkmoot_client::Context {
        endpoints: plan
            .servers
            .iter()
            .map(|of| of.addresses.client())
            .collect(),
        ca: PathBuf::from("ca.pem"),
        certificate: PathBuf::from("client.pem"),
        key: PathBuf::from("client.key"),
    };
    let text = toml::to_string(&context).map_err(Failure::configuration)?;
    write(&directory.join("context.toml"), text.as_bytes(), PUBLIC)
}

/// The mode of files that everyone can read.
pub(crate) const PUBLIC: u32 = 0o644;
/// The mode of private keys.
pub(crate) const PRIVATE: u32 = 0o600;

fn write_credentials(directory: &Path, name: &str, of: &Credentials) -> Result<(), Failure> {
    write(
        &directory.join(format!("{name}.pem")),
        of.certificate.as_bytes(),
        PUBLIC,
    )?;
    write(
        &directory.join(format!("{name}.key")),
        of.key.as_bytes(),
        PRIVATE,
    )
}

pub(crate) fn create_directory(path: &Path) -> Result<(), Failure> {
    fs::create_dir_all(path).map_err(|error| Failure::file(path, &error))
}

pub(crate) fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<(), Failure> {
    let mut options = fs::OpenOptions::new();
    options.write(true).create_new(true).mode(mode);
    options
        .open(path)
        .and_then(|mut file| {
            file.write_all(bytes)?;
            file.sync_all()
        })
        .map_err(|error| Failure::file(path, &error))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_files_can_be_read_and_are_never_overwritten() {
        let directory = std::env::temp_dir().join(format!("folkmoot-init-{}", std::process::id()));
        let servers: Vec<ServerSpec> = ["1=127.0.0.1:1/2", "2=127.0.0.1:3/4", "3=127.0.0.1:5/6"]
            .map(|text| text.parse().unwrap())
            .to_vec();
        let plan = Plan {
            servers: &servers,
            segment_bytes: SEGMENT_BYTES_MIN,
            limits: Limits::default(),
            authority: None,
            restored: None,
        };
        let cluster = create(&plan, &directory, |_| Ok(())).unwrap();

        let bytes = fs::read(directory.join("server-2/bootstrap.json")).unwrap();
        assert_eq!(bytes, fs::read(directory.join("bootstrap.json")).unwrap());
        let bootstrap = Bootstrap::from_bytes(&bytes).unwrap();
        assert_eq!((bootstrap.cluster, bootstrap.servers.len()), (cluster, 3));
        for key in ["ca.key", "client.key", "server-1/server.key"] {
            let mode = fs::metadata(directory.join(key))
                .unwrap()
                .permissions()
                .mode();
            assert_eq!(mode & 0o777, 0o600, "{key}");
        }
        let config = ServerConfig::from_file(&directory.join("server-3/server.toml")).unwrap();
        assert_eq!(config.client.advertise, "127.0.0.1:6");
        let context = folkmoot_client::ContextChoice {
            context: Some(directory.join("context.toml")),
            ..Default::default()
        };
        assert_eq!(context.resolve().unwrap().endpoints.len(), 3);

        let again = create(&plan, &directory, |_| Ok(())).unwrap_err();
        assert!(again.message.contains("is not empty"), "{again:?}");
        assert_eq!(bytes, fs::read(directory.join("bootstrap.json")).unwrap());
        fs::remove_dir_all(&directory).unwrap();
    }

    #[test]
    fn an_even_number_of_servers_is_refused() {
        let servers = vec!["1=h:1/2".parse().unwrap(), "2=h:3/4".parse().unwrap()];
        let plan = Plan {
            servers: &servers,
            segment_bytes: SEGMENT_BYTES_MIN,
            limits: Limits::default(),
            authority: None,
            restored: None,
        };
        let error = create(&plan, Path::new("/nonexistent/never"), |_| Ok(())).unwrap_err();
        assert!(error.message.contains("1, 3 or 5"), "{error:?}");
    }
}
