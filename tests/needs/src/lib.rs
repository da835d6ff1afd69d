//! The optional tools and privileges that some tests need. A test begins with
//! `if !available(Need::Go) { return; }`, and `cargo xtask test` lists the skipped tests last.

use std::env;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write as _};
use std::process::Command;

/// A prerequisite that the README does not require.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Go,
    Python,
    Pytest,
    FastApi,
    Mypy,
    Node,
    Java,
    Helm,
    Groff,
    Jq,
    ZshAndFish,
    Valgrind,
    Promtool,
    Prometheus,
    /// It can be outside the user's `PATH`: see [`path_with_sbin`].
    Nginx,
    /// The programs `flock`, `setpriv` and `setsid`, and an `env` that sets the actions of signals.
    UtilLinux,
    /// The program `script`, which some distributions package apart from the rest of util-linux.
    Script,
    CurlWithHttp2,
    /// A user namespace that can mount file systems.
    Mounts,
    /// A user namespace with its own network and packet filter. See [`path_with_sbin`].
    Firewall,
    /// A user namespace with its own network and TUN devices. See [`path_with_sbin`].
    Links,
    /// The permission to change the memory of a child process.
    Ptrace,
}

impl Need {
    /// Returns a description for people, and a line of `sh` that succeeds if the need is met.
    fn probe(self) -> (&'static str, &'static str) {
        match self {
            Self::Go => (
                "Go 1.27 or later",
                "GOTOOLCHAIN=local go list -f '{{context.ReleaseTags}}' unsafe | grep -Fw go1.27",
            ),
            Self::Python => (
                "Python 3.15 or later",
                "python3 -c 'import sys; sys.exit(sys.version_info < (3, 15))'",
            ),
            Self::Pytest => (
                "Python 3.15 or later, with pytest 7 or later",
                "python3 -c 'import sys, pytest; \
                 sys.exit(sys.version_info < (3, 15) or pytest.version_tuple < (7,))'",
            ),
            Self::FastApi => (
                "FastAPI and uvicorn",
                "python3 -c 'import fastapi, uvicorn'",
            ),
            Self::Mypy => ("mypy", "mypy --version"),
            Self::Node => (
                "Node.js 26 or later, with npm",
                "node --eval 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)' \
                 && command -v npm",
            ),
            Self::Java => (
                "a JDK 25 or later, with Maven 3.10 or later",
                "javac --release 25 --version \
                 && mvn --version | grep -E 'Apache Maven (3[.][1-9][0-9]|[4-9])'",
            ),
            Self::Helm => ("Helm 3 or later", "helm version --short | grep '^v[3-9]'"),
            Self::Groff => ("groff", "groff -man -Tutf8 /dev/null"),
            Self::Jq => ("jq", "jq --version"),
            Self::ZshAndFish => ("zsh and fish", "zsh --version && fish --version"),
            Self::Valgrind => ("valgrind", "valgrind --quiet --tool=none true"),
            Self::Promtool => ("promtool, of Prometheus", "promtool --version"),
            Self::Prometheus => ("Prometheus 2.28 or later", "prometheus --version"),
            Self::Nginx => ("nginx 1.19.5 or later", "nginx -e stderr -v"),
            Self::UtilLinux => (
                "flock, setpriv and setsid of util-linux, and coreutils 8.31 or later",
                "flock --version && setpriv --version && setsid env --default-signal true",
            ),
            Self::Script => (
                "script, of util-linux, and a pseudo-terminal",
                "SHELL=/bin/sh script --quiet --return -c true /dev/null",
            ),
            Self::CurlWithHttp2 => ("curl with HTTP/2", "curl --version | grep -w HTTP2"),
            Self::Mounts => (
                "user namespaces, with unshare and mount",
                "unshare --user --map-root-user --mount mount -t tmpfs tmpfs /tmp",
            ),
            Self::Firewall => (
                "user namespaces, with setpriv, unshare, ip and nft",
                "setpriv --pdeathsig KILL \
                 unshare --user --map-root-user --net --mount --pid --fork --mount-proc \
                 sh -c 'ip link set lo up && nft add table inet probe'",
            ),
            Self::Links => (
                "user namespaces, with setpriv, unshare, ip and /dev/net/tun",
                "setpriv --pdeathsig KILL \
                 unshare --user --map-root-user --net --mount --pid --fork --mount-proc \
                 ip tuntap add mode tun name probe",
            ),
            Self::Ptrace => (
                "ptrace of child processes (kernel.yama.ptrace_scope below 2)",
                "! grep -s '[23]' /proc/sys/kernel/yama/ptrace_scope",
            ),
        }
    }
}

/// Returns whether a need is met. If not, appends the line `TEST<tab>REASON` to the file that the
/// variable `FOLKMOOT_SKIPS` names, or else prints it. Call it on the test's own thread, which has
/// the test's name.
///
/// # Panics
///
/// Panics instead if the variable `CI` is not empty, because CI must run every test.
#[must_use]
pub fn available(need: Need) -> bool {
    let (description, probe) = need.probe();
    let mut shell = Command::new("sh");
    shell.args(["-c", probe]);
    if matches!(need, Need::Nginx | Need::Firewall | Need::Links) {
        shell.env("PATH", path_with_sbin());
    }
    let probed = shell.output();
    if probed.as_ref().is_ok_and(|probed| probed.status.success()) {
        return true;
    }
    assert!(
        env::var_os("CI").is_none_or(|value| value.is_empty()),
        "CI skips no test, and this one needs {description}: `{probe}` gave {probed:?}"
    );
    if let Err(error) = record_skip(description) {
        panic!("cannot record that this test needs {description}: {error}");
    }
    false
}

fn record_skip(description: &str) -> io::Result<()> {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    // One write for the whole line, because tests append at the same time.
    let line = format!("{test}\tneeds {description}\n");
    match env::var_os("FOLKMOOT_SKIPS") {
        Some(path) => {
            let mut file = File::options().create(true).append(true).open(path)?;
            file.write_all(line.as_bytes())
        }
        // `cargo test` would hide the output of `eprint!`.
        None => io::stderr().write_all(format!("skipped: {line}").as_bytes()),
    }
}

/// Returns `PATH` with the directories of administrators' programs, which Debian gives only to root.
#[must_use]
pub fn path_with_sbin() -> OsString {
    let mut path = env::var_os("PATH").unwrap_or_default();
    path.push(":/usr/local/sbin:/usr/sbin:/sbin");
    path
}
