//! A name server for the hosts, which can fall silent.

use std::fs::{File, create_dir_all, write};
use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;
use folkmoot_e2e::network::{Host, OPERATOR, run};

/// The names of the hosts 1 to 5.
const NAMES: [&str; 5] = [
    "1.hosts.test",
    "2.hosts.test",
    "3.hosts.test",
    "4.hosts.test",
    "5.hosts.test",
];
const HEADER_BYTES: usize = 12;

pub(crate) fn name_of(host: Host) -> &'static str {
    NAMES[usize::from(host.0) - 1]
}

/// The name server of this mount namespace.
pub(crate) struct NameServer {
    is_silent: Arc<AtomicBool>,
}

impl NameServer {
    /// Returns the file that configures the resolver. It can be below `/run`, which a run hides.
    pub(crate) fn configuration() -> Result<PathBuf> {
        Ok(Path::new("/etc/resolv.conf").canonicalize()?)
    }

    /// Makes the operator's host the only source of names.
    pub(crate) fn redirect(configuration: &Path) -> Result<()> {
        if configuration.starts_with("/run") {
            create_dir_all(configuration.parent().expect("it is below a directory"))?;
            File::create(configuration)?;
        }
        let resolver = format!("nameserver {}\n", OPERATOR.address());
        let sources = Path::new("/etc/nsswitch.conf");
        for (file, text) in [(configuration, &*resolver), (sources, "hosts: dns\n")] {
            if file.exists() {
                let own = format!("/run/own-{}", text.len());
                write(&own, text)?;
                run(&format!("mount --bind {own} {}", file.display()), "")?;
            }
        }
        Ok(())
    }

    /// Starts the server, and makes it the only source of names.
    pub(crate) fn start(configuration: &Path) -> Result<Self> {
        Self::redirect(configuration)?;
        let socket = UdpSocket::bind((OPERATOR.address(), 53))?;
        let is_silent = Arc::new(AtomicBool::new(false));
        let server = Self {
            is_silent: is_silent.clone(),
        };
        std::thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((bytes, asker)) = socket.recv_from(&mut query) {
                let answer = answer(&query[..bytes]);
                if let Some(answer) = answer.filter(|_| !is_silent.load(Ordering::Relaxed)) {
                    let _ = socket.send_to(&answer, asker);
                }
            }
        });
        Ok(server)
    }

    pub(crate) fn set_silent(&self, is_silent: bool) {
        self.is_silent.store(is_silent, Ordering::Relaxed);
    }
}

/// Answers a query (RFC 1035). The first character of a name is the number of its host.
fn answer(query: &[u8]) -> Option<Vec<u8>> {
    let name = query.get(HEADER_BYTES..)?;
    let question = name.get(..name.iter().position(|byte| *byte == 0)? + 5)?;
    let IpAddr::V4(address) = Host(name.get(1)?.checked_sub(b'0')?).address() else {
        return None;
    };
    let is_for_ipv4 = question.ends_with(&[0, 1, 0, 1]);
    let header = [0x81, 0x80, 0, 1, 0, is_for_ipv4.into(), 0, 0, 0, 0];
    let mut answer = [&query[..2], &header, question].concat();
    if is_for_ipv4 {
        // A pointer to the name, type A, class IN, no time to live, and four bytes.
        answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
        answer.extend(address.octets());
    }
    Some(answer)
}
