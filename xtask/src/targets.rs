//! The targets of the workspace, and the tests in their sources. Cargo could list the tests only
//! after it has built all of them.

use std::fs;
use std::path::{Path, PathBuf};

use crate::{Result, root};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Library,
    Program,
    /// A program of integration tests.
    Tests,
}

/// Something that cargo builds.
#[derive(Debug)]
pub struct Target {
    pub package: String,
    pub kind: Kind,
    pub name: String,
    /// False if its manifest says `test = false`.
    pub is_tested: bool,
    /// The directory of its package, below the root.
    directory: String,
    /// The path of each source file below its top directory, and its text.
    sources: Vec<(String, String)>,
}

impl Target {
    /// Returns whether the full name of one of its tests may contain `name`.
    #[must_use]
    pub fn has_test(&self, name: &str) -> bool {
        self.sources.iter().any(|(path, text)| {
            let modules = path.trim_end_matches(".rs").trim_end_matches("/mod");
            let modules = match modules {
                "lib" | "main" => String::new(),
                path => path.replace('/', "::"),
            };
            let inner = text
                .lines()
                .filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(" {"));
            let scopes = inner.map(|inner| format!("{modules}::{inner}"));
            let scopes: Vec<String> = scopes.chain([modules.clone()]).collect();
            let has = |test| {
                scopes
                    .iter()
                    .any(|at| format!("{at}::{test}").contains(name))
            };
            tests_in(text).any(has)
        })
    }

    #[must_use]
    pub fn mentions(&self, word: &str) -> bool {
        self.sources.iter().any(|(_, text)| text.contains(word))
    }

    /// Returns whether its tests start the programs of the workspace.
    #[must_use]
    pub fn starts_programs(&self) -> bool {
        let is_of_kernel = self.directory.starts_with("kernel/");
        self.kind == Kind::Tests && !is_of_kernel && self.mentions("folkmoot_e2e")
    }
}

/// Returns the targets of all members of the workspace.
pub fn all() -> Result<Vec<Target>> {
    let manifest = fs::read_to_string(root().join("Cargo.toml"))?;
    let members = manifest.split("members = [").nth(1).unwrap_or_default();
    let members = members.split(']').next().unwrap_or_default();
    let mut targets = Vec::new();
    for directory in members.split('"').skip(1).step_by(2) {
        targets.extend(targets_in(directory)?);
    }
    Ok(targets)
}

fn targets_in(directory: &str) -> Result<Vec<Target>> {
    let folder = root().join(directory);
    let manifest = fs::read_to_string(folder.join("Cargo.toml"))?;
    let tables = |header: &'static str| {
        let tables = manifest.split(header).skip(1);
        tables.map(|rest| rest.split("\n[").next().unwrap_or_default())
    };
    let package = tables("[package]").find_map(|table| value(table, "name"));
    let package = package.ok_or_else(|| format!("{directory} has no name"))?;
    let mut targets = Vec::new();
    let mut add = |kind, table: &str, top: PathBuf| -> Result<()> {
        targets.push(Target {
            package: package.to_owned(),
            kind,
            name: value(table, "name").unwrap_or(package).to_owned(),
            is_tested: value(table, "test") != Some("false"),
            directory: directory.to_owned(),
            sources: sources_in(&top, "")?,
        });
        Ok(())
    };
    let has_library = folder.join("src/lib.rs").exists();
    if has_library {
        add(
            Kind::Library,
            tables("[lib]").next().unwrap_or_default(),
            folder.join("src"),
        )?;
    }
    let mut programs: Vec<&str> = tables("[[bin]]").collect();
    if programs.is_empty() && folder.join("src/main.rs").exists() {
        programs.push("");
    }
    for table in programs {
        // The unit tests below `src` belong to the library, if there is one.
        let top = if has_library { "src/bin" } else { "src" };
        add(Kind::Program, table, folder.join(top))?;
    }
    for table in tables("[[test]]") {
        add(Kind::Tests, table, folder.join("tests"))?;
    }
    Ok(targets)
}

/// Returns the value of a key in a table of a manifest, without quotes.
fn value<'a>(table: &'a str, key: &str) -> Option<&'a str> {
    let mut values = table
        .lines()
        .filter_map(|line| line.strip_prefix(key)?.strip_prefix(" = "));
    values.next().map(|value| value.trim_matches('"'))
}

fn sources_in(top: &Path, below: &str) -> Result<Vec<(String, String)>> {
    let mut sources = Vec::new();
    for entry in fs::read_dir(top.join(below)).into_iter().flatten() {
        let entry = entry?;
        let path = format!("{below}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() && path != "bin" {
            sources.extend(sources_in(top, &format!("{path}/"))?);
        } else if path.ends_with(".rs") {
            sources.push((path, fs::read_to_string(entry.path())?));
        }
    }
    Ok(sources)
}

/// Returns the names of the functions that have a test's attribute.
fn tests_in(text: &str) -> impl Iterator<Item = &str> {
    let mut is_test = false;
    text.lines().filter_map(move |line| {
        let line = line.trim_start();
        is_test |= line.starts_with("#[test]") || line.starts_with("#[tokio::test");
        let (_, name) = line.split_once("fn ").filter(|_| is_test)?;
        is_test = false;
        Some(first_word(name))
    })
}

fn first_word(text: &str) -> &str {
    let mut words = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.next().unwrap_or_default()
}
