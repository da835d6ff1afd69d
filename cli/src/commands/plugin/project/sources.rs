//! Reads a project's source files, and waits for their changes.
//!
//! Events only say when to look at the files. Editors and builds create files that are gone again a
//! moment later, and these are no change.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use notify::{Config, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::failure::Failure;

/// The time without events after which an editor or `git` has probably written all of its files.
const QUIET: Duration = Duration::from_millis(150);
/// The longest time between two looks. There are no events on network file systems, beyond the
/// system's limits of watches, or after the project's directory was replaced.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Results and dependencies. The first build creates the lock files, which would cause a second one.
const NOT_SOURCES: [&str; 7] = [
    "target",
    "node_modules",
    "bindings",
    "__pycache__",
    "folkmoot-data",
    "Cargo.lock",
    "package-lock.json",
];

pub(super) struct Sources {
    project: PathBuf,
    watcher: Option<RecommendedWatcher>,
    event: Arc<Notify>,
    /// The time of each file's last change.
    files: BTreeMap<PathBuf, Option<SystemTime>>,
}

impl Sources {
    pub(super) fn watch(project: &Path) -> Self {
        let event = Arc::new(Notify::new());
        let sender = Arc::clone(&event);
        // Without reads, because each look would cause the next one.
        let config = Config::default().with_event_kinds(EventKindMask::CORE);
        let watcher = RecommendedWatcher::new(move |_| sender.notify_one(), config);
        let mut sources = Self {
            project: project.to_owned(),
            watcher: watcher.ok(),
            event,
            files: BTreeMap::new(),
        };
        sources.look();
        sources
    }

    /// Waits until the files differ from those at the previous return, which they may already do.
    pub(super) async fn changed(&mut self) {
        loop {
            let events = async {
                self.event.notified().await;
                while timeout(QUIET, self.event.notified()).await.is_ok() {}
            };
            let _ = timeout(LOOK_EVERY, events).await;
            if self.look() {
                return;
            }
        }
    }

    /// Watches all directories with sources, and returns whether their files have changed.
    fn look(&mut self) -> bool {
        let files = files_in(&self.project, |directory| {
            // A recursive watch would include the many directories of a build.
            if let Some(watcher) = &mut self.watcher {
                let _ = watcher.watch(directory, RecursiveMode::NonRecursive);
            }
        });
        std::mem::replace(&mut self.files, files) != self.files
    }
}

/// Returns the source files of a project, with the time of their last change. Calls `enter` before
/// it reads a directory.
pub(super) fn files_in(
    project: &Path,
    mut enter: impl FnMut(&Path),
) -> BTreeMap<PathBuf, Option<SystemTime>> {
    let (mut files, mut directories) = (BTreeMap::new(), vec![project.to_owned()]);
    while let Some(directory) = directories.pop() {
        enter(&directory);
        // A file can disappear while this runs. Its event then causes another look.
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let path = entry.path();
            let is_result = NOT_SOURCES.iter().any(|name| path.ends_with(name));
            let is_python_environment = path.join("pyvenv.cfg").exists();
            if is_left_by_tools(&path) || is_result || is_python_environment {
                continue;
            }
            match entry.metadata() {
                Ok(found) if found.is_dir() => directories.push(path),
                Ok(found) => _ = files.insert(path, found.modified().ok()),
                Err(_) => {}
            }
        }
    }
    files
}

/// Returns the text of a source file. Python can declare other encodings, so that the compiler
/// decides what is valid.
pub(super) fn read(file: &Path) -> Result<String, Failure> {
    let bytes = folkmoot_io::input::read(file).map_err(|error| Failure::file(file, &error))?;
    let text = folkmoot_io::text::decode(&bytes);
    Ok(text.unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned()))
}

/// Returns the lines of Python or JavaScript that are not only a comment.
pub(super) fn code(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().map(str::trim);
    lines.filter(|line| !line.starts_with('#') && !line.starts_with("//"))
}

/// Returns the names and other words in a piece of code.
pub(super) fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_')
}

/// Returns whether a file is one of those that editors and file managers leave in a directory.
pub(super) fn is_left_by_tools(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let ends = ["~", ".bak", ".orig", ".swp", ":Zone.Identifier"];
    name.starts_with(['.', '#'])
        || ends.iter().any(|end| name.ends_with(end))
        || ["Thumbs.db", "desktop.ini", "__MACOSX"].contains(&&*name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn sources_change_once_and_the_results_of_a_build_never() {
        let project = tempfile::tempdir().unwrap();
        let path = |name: &str| project.path().join(name);
        let mut sources = Sources::watch(project.path());
        fs::create_dir(path("target")).unwrap();
        for result in ["Cargo.lock", "package-lock.json", "target/stock.wasm"] {
            fs::write(path(result), "").unwrap();
        }
        assert!(!sources.look());

        // Nothing waits for these events yet, as during a build.
        fs::create_dir(path("src")).unwrap();
        fs::write(path("src/a.rs"), "").unwrap();
        fs::write(path("src/b.rs"), "").unwrap();
        sources.changed().await;
        assert!(!sources.look());

        fs::rename(path("src/b.rs"), path("src/a.rs")).unwrap();
        sources.changed().await;
        assert!(!sources.look());

        sources.watcher = None;
        assert_eq!(timeout(2 * QUIET, sources.changed()).await.ok(), None);
        fs::remove_file(path("src/a.rs")).unwrap();
        timeout(30 * LOOK_EVERY, sources.changed()).await.unwrap();
    }

    #[test]
    fn the_files_of_editors_are_no_scenarios() {
        for name in [".DS_Store", ".a.txt.swp", "a.txt~", "#a.txt#"] {
            assert!(is_left_by_tools(Path::new(name)), "{name}");
        }
        assert!(!is_left_by_tools(Path::new("./scenarios/a.txt")));
    }
}
