//! Runs the commands in the documents, and compares their output with the documented one.
//!
//! Each document gets a shell in an empty folder, and a server with the standard plugins. Its
//! blocks of the type `console` are executed in their order. In the documented output,
//!
//! - numbers of two or more digits, and hashes, stand for any others;
//! - in the output of [`READS`], so do all numbers, the names of workers and the patterns of maps;
//! - the maps of the [`TOUR`], and [`HOLDERS`], must still have the documented workers and digits;
//! - for [`HOLDERS`], a time stands for any other, and [`HOST`] for the name of this machine;
//! - the time that `backup verify` prints stands for any other;
//! - the line `...` stands for any lines;
//! - notes on the progress of a slow step are left out.
//!
//! A block of TOML or shell with a comment such as `# access/teams.toml` is written to that file.
//! A block of shell that begins with `cat > ` is run, as if the reader had pasted it.
//!
//! The server of a document with [`HTTP`] serves HTTP, at a free port that replaces this address.
//!
//! In a tutorial, a link to a file of `examples/tutorials` copies that file to `src/lib.rs`.
//! `folkmoot plugin dev` continues to run, and the next command waits until it has replaced the
//! plugin.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::Instant;

use folkmoot_e2e::projects::{BUILD, attempt, author, share_sdk};
use folkmoot_e2e::{Cli, PATIENCE, Process, Signal, free_ports, guest, program, wait_until};
use folkmoot_test_needs::{Need, available};

/// The commands that are not run: documents, beginnings of commands, and reasons. An empty document
/// stands for all of them.
const NOT_RUN: &[(&str, &str, &str)] = &[
    ("", "cargo ", "it builds this repository"),
    ("", "folkmoot dev", RUNNING),
    ("sdk-guest/README.md", "folkmoot plugin dev", PROJECTS),
    ("docs/extend/plugins.md", "folkmoot plugin dev", PROJECTS),
    ("docs/extend/plugins.md", "folkmoot plugin build", PROJECTS),
    ("docs/extend/policies.md", "folkmoot plugin build", PROJECTS),
    (
        "docs/start/coming-from-zookeeper.md",
        "folkmoot ls /zk",
        ZOOKEEPER,
    ),
    (
        "docs/start/moving-from-zookeeper.md",
        "folkmoot ",
        "it needs a ZooKeeper, which `cargo xtask compat` starts",
    ),
    (
        "docs/operate/backups.md",
        "folkmoot restore /mnt/backups",
        "it needs the backups of a day",
    ),
    ("", "folkmoot call /stock", BUILT),
    (
        "docs/extend/plugins.md",
        "folkmoot plugin install stock/",
        BUILT,
    ),
    ("docs/extend/plugins.md", "folkmoot mount add /stock", BUILT),
    (
        "docs/extend/plugins.md",
        "folkmoot mount upgrade /stock",
        BUILT,
    ),
    (
        "docs/extend/plugins.md",
        "folkmoot plugin shadow /stock",
        BUILT,
    ),
    (
        "docs/extend/plugins.md",
        "folkmoot plugin record /stock",
        BUILT,
    ),
    (
        "docs/extend/plugins.md",
        "folkmoot plugin replay stock/",
        BUILT,
    ),
    ("docs/extend/capabilities.md", "folkmoot mount add", BUILT),
    ("docs/extend/policies.md", "folkmoot plugin install", BUILT),
    ("docs/extend/policies.md", "folkmoot partition plan", BUILT),
    (
        "docs/extend/policies.md",
        "folkmoot partition configure",
        BUILT,
    ),
    (
        "docs/extend/policies.md",
        "folkmoot plugin shadow shards",
        "it needs members, which the document does not start",
    ),
    ("cli/templates/", "", BUILT),
    (
        "docs/extend/python.md",
        "folkmoot plugin test",
        "it takes a minute, and `.ci/run long` does it",
    ),
    (
        "docs/operate/audit.md",
        "folkmoot audit",
        "it needs the files of three servers, which `tests/audit.rs` has",
    ),
    ("docs/operate/deploy.md", "folkmoot server", SERVERS),
    ("docs/operate/deploy.md", "folkmoot cluster", SERVERS),
    ("docs/operate/deploy.md", "sudo ", PACKAGES),
    ("docs/operate/deploy.md", "docker compose ", PACKAGES),
    ("docs/operate/deploy.md", "export FOLKMOOT_", PACKAGES),
    ("docs/start/install.md", "podman ", PACKAGES),
    (
        "docs/operate/kubernetes.md",
        "",
        "`cargo xtask kubernetes` runs it",
    ),
    (
        "docs/operate/servers.md",
        "folkmoot cluster replace",
        CHANGES,
    ),
    (
        "docs/operate/recovery.md",
        "folkmoot backup rescue",
        CHANGES,
    ),
    (
        "docs/use/failure-detection.md",
        "folkmoot detector simulate",
        "it takes minutes",
    ),
];
const RUNNING: &str =
    "each document has a server, and `tests/standard_plugins.rs` starts a new one";
const PROJECTS: &str = "it builds the template, which `tests/long/projects.rs` does";
const ZOOKEEPER: &str = "it needs a client of ZooKeeper, as `tests/zookeeper` has";
const BUILT: &str = "it needs a plugin that an earlier command has built";
const SERVERS: &str = "it needs three machines, which `tests/cluster.rs` simulates";
const PACKAGES: &str = "it needs a package, which `cargo xtask package --check` installs";
const CHANGES: &str =
    "it needs a stopped server, which `tests/servers.rs` and `tests/backups.rs` have";

/// The address of `folkmoot dev --http`.
const HTTP: &str = "http://127.0.0.1:7201";

/// The document whose maps show the effects of policies, so that their counts matter.
const TOUR: &str = "docs/start/tour.md";

/// The command that lists the holders and waiters of a lock, with their times and hosts.
const HOLDERS: &str = "folkmoot mount show /locks/nightly";
/// The name of the reader's machine in that list.
const HOST: &str = " laptop ";

/// The file with the output of the background commands of a document.
const BACKGROUND: &str = "background.txt";
/// The beginnings of errors in that file: of `folkmoot`, of the examples and of the shell.
const ERRORS: [&str; 3] = ["folkmoot: ", "Error: ", "bash: "];

/// The beginning of a link from a tutorial to its code, and the directory of that code.
const CODE_LINK: &str = "](../../examples/tutorials/";
const CODE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/tutorials");
/// The end of the command for such a link. `plugin dev` sees only one change of a file that is moved.
const REPLACE_CODE: &str = "~/next.rs && mv ~/next.rs src/lib.rs";

/// Commands that only read. They are repeated until members have joined and partitions have moved.
const READS: &[&str] = &[
    "folkmoot cluster status",
    "folkmoot get ",
    "folkmoot ls /my-semaphore",
    "folkmoot member list",
    HOLDERS,
    "folkmoot partition explain",
    "folkmoot partition map",
    "folkmoot partition plan",
    "folkmoot partition route",
];

/// A command in a document, and its documented output.
struct Command {
    line: usize,
    text: String,
    output: Vec<String>,
}

impl Command {
    fn is_in_background(&self) -> bool {
        let (command, _comment) = self.text.split_once(" #").unwrap_or((&self.text, ""));
        command.trim_end().ends_with('&')
    }

    /// Returns whether the command compiles the project of a plugin.
    fn builds(&self) -> bool {
        let words = Vec::from_iter(self.text.split_whitespace());
        matches!(
            words[..],
            ["folkmoot", "plugin", "build" | "test" | "dev", ..]
        )
    }

    fn is_read(&self) -> bool {
        READS.iter().any(|read| self.text.starts_with(read))
    }

    /// Returns the programs that the reader provides, such as `./worker`.
    fn own_programs(&self) -> impl Iterator<Item = &str> {
        let words = self.text.split_whitespace();
        words.filter(|word| word.starts_with("./"))
    }
}

/// Returns the commands of a document.
fn commands(text: &str) -> Vec<Command> {
    let mut commands: Vec<Command> = Vec::new();
    let mut block = None;
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        let rest_of_block = || {
            let rest = text.lines().skip(number);
            let content: Vec<_> = rest.take_while(|line| !line.starts_with("```")).collect();
            content.join("\n")
        };
        if let Some(kind) = line.strip_prefix("```") {
            block = block.is_none().then_some(kind);
            if block == Some("sh") && rest_of_block().starts_with("cat > ") {
                commands.push(Command {
                    line: number,
                    text: rest_of_block(),
                    output: Vec::new(),
                });
            }
        } else if let Some((_, link)) = line.split_once(CODE_LINK) {
            let (file, _) = link.split_once(')').unwrap();
            commands.push(Command {
                line: number,
                text: format!("cp '{CODE}/{file}' {REPLACE_CODE}"),
                output: Vec::new(),
            });
        } else if let Some(kind @ ("toml" | "sh")) = block {
            if let Some(file) = line
                .strip_prefix("# ")
                .filter(|name| name.ends_with(&format!(".{kind}")))
            {
                commands.push(Command {
                    line: number,
                    text: format!("cat > {file} <<'END'\n{}\nEND", rest_of_block()),
                    output: Vec::new(),
                });
            }
        } else if block != Some("console") {
            continue;
        } else if let Some(command) = line.strip_prefix("$ ") {
            commands.push(Command {
                line: number,
                text: command.to_owned(),
                output: Vec::new(),
            });
        } else if let Some(command) = commands.last_mut() {
            command.output.push(line.to_owned());
        }
    }
    commands
}

/// Replaces the parts of a line that can differ. In the output of a command that reads, these are
/// all numbers and the names of workers.
fn normalised(line: &str, is_read: bool, has_times: bool) -> String {
    let is_number = |part: &str| {
        let digits = part.strip_prefix('w').filter(|_| is_read).unwrap_or(part);
        (is_read || part.len() > 1)
            && digits.chars().all(|c| c.is_ascii_hexdigit())
            && digits.contains(|c: char| c.is_ascii_digit())
    };
    let is_map =
        |word: &str| word.chars().count() > 1 && word.chars().all(|c| "█▓▒░×·".contains(c));
    let mut result = String::new();
    for word in line.split_whitespace() {
        if has_times && chrono::DateTime::parse_from_rfc3339(word).is_ok() {
            result.push_str("TIME ");
            continue;
        }
        for part in word.split_inclusive(|c: char| !c.is_alphanumeric()) {
            let text = part.trim_end_matches(|c: char| !c.is_alphanumeric());
            if is_number(text) {
                result.push_str(&part.replacen(text, "#", 1));
            } else if !is_map(word) {
                result.push_str(part);
            }
        }
        result.push(' ');
    }
    // Depending on when members join, partitions reach them for one reason or the other.
    result.replace("reason balance", "reason recovery")
}

/// Returns whether the output has the documented lines, in any order, and others only if they are
/// documented as `...`.
fn matches(document: &str, command: &Command, output: &str) -> bool {
    let is_tour_map = document == TOUR && command.text.starts_with("folkmoot partition map");
    let lists_holders = command.text == HOLDERS;
    let is_read = command.is_read() && !is_tour_map && !lists_holders;
    let has_times = lists_holders || command.text.starts_with("folkmoot backup verify");
    let normalised = |line: &str| normalised(line, is_read, has_times);
    let lines = output.lines().filter(|line| !line.contains(" so far"));
    let mut lines: Vec<_> = lines.map(normalised).collect();
    let mut documented = command.output.iter().filter(|line| *line != "...");
    let has_all = documented.all(|line| {
        let place = lines.iter().position(|other| *other == normalised(line));
        place.map(|place| lines.remove(place)).is_some()
    });
    has_all && (lines.is_empty() || command.output.iter().any(|line| line == "..."))
}

/// A shell in the folder of a document. Its background jobs end with it.
struct Shell {
    process: Process,
    commands: usize,
}

impl Shell {
    fn open(cli: &Cli, home: &Path) -> Self {
        let binaries = program("folkmoot").parent().unwrap().to_path_buf();
        let path = std::env::var("PATH").unwrap();
        let mut bash = std::process::Command::new("bash");
        bash.current_dir(home)
            .env("no_proxy", "127.0.0.1")
            .env("PATH", format!("{}:{path}", binaries.display()));
        for (name, value) in cli.command(&[]).get_envs() {
            match value {
                Some(value) => bash.env(name, value),
                None => bash.env_remove(name),
            };
        }
        Self {
            process: Process::start_waiting(&mut bash),
            commands: 0,
        }
    }

    /// Runs a command, and returns its output and whether it succeeded.
    fn run(&mut self, command: &Command) -> (String, bool) {
        self.commands += 1;
        let before = self.process.stdout().len();
        let output = match command.is_in_background() {
            true => format!(">>~/{BACKGROUND}"),
            false => String::new(),
        };
        let end = format!("--- end of command {}: ", self.commands);
        // The line break ends a comment.
        let line = format!(
            "{{ {}\n}} {output} 2>&1 </dev/null; code=$?; echo; echo '{end}'$code",
            command.text
        );
        self.process.enter(&line);
        let limit = match command.text.starts_with("folkmoot plugin ") {
            true => BUILD,
            false => PATIENCE,
        };
        let is_end = |line: &str| line.starts_with(&end);
        let ended = self.process.line_within(limit, &command.text, is_end);
        let printed = self.process.lines_after(before);
        let printed = printed.split(&end).next().unwrap_or_default();
        (printed.trim_end().to_owned(), ended == format!("{end}0"))
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        if !self.process.has_ended() {
            self.process.enter("kill $(jobs -p); wait; exit");
            let ended = || self.process.has_ended().then_some(());
            wait_until("the end of the background jobs", ended, String::new);
        }
    }
}

/// The project that a document has created, and `plugin dev` in it.
#[derive(Default)]
struct Project {
    directory: PathBuf,
    dev: Option<Process>,
    attempts: usize,
}

impl Project {
    /// Runs a command, and then waits for `plugin dev` if the command gives it work. Returns the
    /// output and whether everything succeeded.
    fn run(
        &mut self,
        command: &Command,
        shell: &mut Shell,
        cli: &Cli,
        home: &Path,
    ) -> (String, bool) {
        let words: Vec<_> = command.text.split_whitespace().collect();
        if let ["folkmoot", "plugin", "dev", ..] = words[..] {
            let mut dev = cli.command(&words[1..]);
            self.dev = Some(Process::start(dev.current_dir(&self.directory)));
        } else {
            let (printed, succeeded) = shell.run(command);
            if let ["folkmoot", "plugin", "new", name, ..] = words[..] {
                self.directory = home.join(name);
                share_sdk(&self.directory);
            }
            if !succeeded || !command.text.ends_with(REPLACE_CODE) {
                return (printed, succeeded);
            }
        }
        let Some(dev) = &mut self.dev else {
            return (String::new(), true);
        };
        self.attempts += 1;
        let printed = attempt(dev, self.attempts);
        let failed = printed.lines().any(|line| line.starts_with("folkmoot: "));
        (printed, !failed)
    }
}

/// Runs the commands of a document, and returns the problems.
fn run(document: &str, commands: &mut [Command], home: &Path) -> Vec<String> {
    let (address, mut http) = (format!("127.0.0.1:{}", free_ports(1)[0]), None);
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    for command in &mut *commands {
        if command.text == HOLDERS {
            for line in &mut command.output {
                *line = line.replace(HOST, &format!(" {} ", host.trim()));
            }
        }
        if command.text.contains(HTTP) {
            command.text = command.text.replace(HTTP, &format!("http://{address}"));
            http = Some(format!("--http={address}"));
        }
        for name in command.own_programs() {
            let script = match command.is_in_background() {
                true => "#!/bin/sh\nexec sleep 600\n",
                false => "#!/bin/sh\n",
            };
            let file = home.join(name);
            fs::write(&file, script).unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        }
    }
    let cli = author(home, env!("CARGO_TARGET_TMPDIR"));
    let server = Process::start(cli.command(&["dev"]).args(http));
    server.note("a cluster that is ready", is_ready);
    let mut shell = Shell::open(&cli, home);
    let mut project = Project::default();
    let mut problems = Vec::new();
    for command in &*commands {
        let fails = command
            .output
            .iter()
            .any(|line| line.starts_with("folkmoot: ") || line.starts_with("no: "));
        let deadline = Instant::now() + PATIENCE;
        loop {
            let (printed, succeeded) = project.run(command, &mut shell, &cli, home);
            let is_right = command.output.is_empty() || matches(document, command, &printed);
            if succeeded != fails && is_right {
                break;
            }
            if !command.is_read() || Instant::now() > deadline {
                let (line, text, output) = (command.line, &command.text, command.output.join("\n"));
                problems.push(format!(
                    "{document}:{line}: $ {text}\n--- documented\n{output}\n--- printed\n{printed}\n"
                ));
                break;
            }
        }
    }
    let background = fs::read_to_string(home.join(BACKGROUND)).unwrap_or_default();
    let is_error = |line: &&str| ERRORS.iter().any(|error| line.starts_with(error));
    for error in background.lines().filter(is_error) {
        problems.push(format!("{document}: in the background: {error}"));
    }
    drop((shell, project));
    stop(server);
    problems
}

fn is_ready(line: &str) -> bool {
    line.contains("is ready on")
}

fn stop(mut server: Process) {
    server.signal(Signal::INT);
    let _ = server.end().succeeded();
}

/// Installs the standard plugins in a new cluster, as `cargo xtask dev` does.
fn prepare(home: &Path) {
    let cli = Cli::at_home(home);
    let plugins = guest("lock");
    let plugins = plugins.parent().unwrap();
    let [peer, client] = free_ports(2)[..] else {
        panic!("two ports")
    };
    let ports = [peer.to_string(), client.to_string()];
    let server = Process::start(&mut cli.command(&[
        "dev",
        "--plugins",
        &plugins.to_string_lossy(),
        "--peer-port",
        &ports[0],
        "--client-port",
        &ports[1],
    ]));
    for directory in [plugins.to_path_buf(), plugins.join("policies")] {
        let files = fs::read_dir(directory).unwrap();
        let mut files: Vec<_> = files.map(|entry| entry.unwrap().file_name()).collect();
        files.sort();
        // Each plugin has the whole time limit, because a busy machine needs long to compile them.
        for file in files {
            if let Some(name) = file.to_string_lossy().strip_suffix(".wasm") {
                let installed = format!("installed {name},");
                server.note(&installed, |line| line.starts_with(&installed));
            }
        }
    }
    server.note("a cluster that is ready", is_ready);
    stop(server);
}

/// Returns all documents of the repository, with their paths in it.
fn documents() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut directories = vec![PathBuf::new()];
    let mut found = Vec::new();
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root.join(&directory)).unwrap() {
            let entry = entry.unwrap();
            let path = directory.join(entry.file_name());
            let name = path.to_string_lossy().into_owned();
            let is_hidden = entry.file_name().to_string_lossy().starts_with('.');
            if entry.file_type().unwrap().is_dir() && !is_hidden && name != "target" {
                directories.push(path);
            } else if name.ends_with(".md") {
                found.push((name, fs::read_to_string(entry.path()).unwrap()));
            }
        }
    }
    found.sort();
    found
}

#[test]
fn the_documents_that_build_nothing_work() {
    check(|commands| !commands.iter().any(Command::builds));
}

mod long {
    #[test]
    fn the_documents_that_build_plugins_work() {
        super::check(|commands| commands.iter().any(super::Command::builds));
    }
}

#[test]
fn only_notes_on_progress_may_be_missing_from_a_document() {
    let command = &commands("```console\n$ folkmoot mount upgrade\nupgraded /a\n```")[0];
    let note = "installing a (90 kB): 5 s so far, most of it for compiling";
    assert!(matches("", command, &format!("{note}\nupgraded /a")));
    assert!(!matches("", command, "another note\nupgraded /a"));
}

#[test]
fn a_map_of_the_tour_must_have_the_documented_counts() {
    let command = &commands("```console\n$ folkmoot partition map shards\nw3 alive 8\n```")[0];
    assert!(matches(TOUR, command, "w3 alive 8"));
    assert!(!matches(TOUR, command, "w3 alive 4"));
    assert!(!matches(TOUR, command, "w1 alive 8"));
}

#[test]
fn each_exception_applies_to_a_command() {
    let mut unused: Vec<_> = NOT_RUN.iter().collect();
    for (name, text) in documents() {
        for command in commands(&text) {
            unused.retain(|mark| Some(*mark) != exception(&name, &command));
        }
    }
    assert!(unused.is_empty(), "no document has the commands {unused:?}");
}

/// Returns the first entry of [`NOT_RUN`] for a command in the document `name`.
fn exception(
    name: &str,
    command: &Command,
) -> Option<&'static (&'static str, &'static str, &'static str)> {
    let mut marks = NOT_RUN.iter();
    marks.find(|(document, beginning, _)| {
        name.starts_with(document) && command.text.starts_with(beginning)
    })
}

/// Runs the commands of the documents that are `wanted`.
fn check(wanted: fn(&[Command]) -> bool) {
    let mut problems = Vec::new();
    let folder = tempfile::tempdir().unwrap();
    let (home, prepared) = (folder.path().join("home"), folder.path().join("prepared"));
    fs::create_dir(&home).unwrap();
    prepare(&home);
    // Some documents install components that `cargo xtask guests` has built.
    let guests = guest("lock").parent().unwrap().to_path_buf();
    fs::create_dir(home.join("target")).unwrap();
    symlink(guests, home.join("target/guests")).unwrap();
    fs::rename(&home, &prepared).unwrap();
    for (name, text) in documents() {
        let mut commands = commands(&text);
        commands.retain(|command| exception(&name, command).is_none());
        let uses_jq = commands.iter().any(|command| command.text.contains("jq "));
        if wanted(&commands) && !commands.is_empty() && (!uses_jq || available(Need::Jq)) {
            // Installing the plugins again would take much longer than a copy.
            let mut copy = std::process::Command::new("cp");
            let copied = copy.arg("-a").args([&prepared, &home]).status();
            assert!(copied.unwrap().success());
            problems.extend(run(&name, &mut commands, &home));
            fs::remove_dir_all(&home).unwrap();
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
