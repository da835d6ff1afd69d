//! `cargo xtask manual`: builds the manual as a site, with mdBook.
//!
//! The pages are written for GitHub, and some are outside `docs`. So mdBook reads copies of them,
//! with rewritten links.

mod check;
mod contents;
mod links;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use crate::{Result, find_or_install, root, run, target_directory};

use contents::{Contents, INDEX};
use links::{Site, site_path};

/// `.ci/run` and `.github/workflows/ci.yml` install the same version.
const MDBOOK_VERSION: &str = "0.5.2";

/// The files that configure mdBook, and where it expects them.
const SETTINGS: [(&str, &str); 4] = [
    ("docs/book.toml", "book.toml"),
    ("docs/theme/manual.css", "theme/manual.css"),
    ("docs/theme/manual.js", "theme/manual.js"),
    ("kernel/http/dashboard/icon.svg", "theme/favicon.svg"),
];

pub fn build() -> Result<()> {
    let book = target_directory().join("manual-source");
    let output = target_directory().join("manual");
    let repository = repository_url()?;
    copy_sources(&book, &repository)?;

    let mut mdbook = Command::new(find_or_install("mdbook", MDBOOK_VERSION)?);
    mdbook.env("MDBOOK_OUTPUT__HTML__GIT_REPOSITORY_URL", repository);
    run(mdbook.arg("build").arg(book).arg("--dest-dir").arg(&output))?;

    let broken = check::broken_links(&check::read_site(&output)?);
    if !broken.is_empty() {
        let list = broken.join("\n");
        return Err(format!(
            "the manual has broken links: correct them in the Markdown files\n{list}"
        )
        .into());
    }
    println!("{}", output.join("index.html").display());
    Ok(())
}

/// Replaces the directory `book` with everything that mdBook reads.
fn copy_sources(book: &Path, repository: &str) -> Result<()> {
    if book.exists() {
        fs::remove_dir_all(book)?;
    }
    let source = book.join("src");
    let contents = Contents::parse(&read(INDEX)?)?;
    write(&source.join("SUMMARY.md"), &contents.summary)?;
    let mut site = Site {
        repository,
        chapters: &contents.chapters,
        images: BTreeSet::new(),
    };
    for chapter in &contents.chapters {
        let text = site.rewrite(chapter, &read(chapter)?);
        write(&source.join(site_path(chapter)), text)?;
    }
    for image in &site.images {
        write(
            &source.join(site_path(image)),
            fs::read(root().join(image))?,
        )?;
    }
    for (from, to) in SETTINGS {
        write(&book.join(to), read(from)?)?;
    }
    Ok(())
}

fn repository_url() -> Result<String> {
    let manifest = read("Cargo.toml")?;
    let url = manifest
        .lines()
        .find_map(|line| line.strip_prefix("repository = "));
    let url = url.ok_or("Cargo.toml has no `repository`: add it to `workspace.package`")?;
    Ok(url.trim_matches('"').to_owned())
}

/// Reads a text file of the repository.
fn read(file: &str) -> Result<String> {
    fs::read_to_string(root().join(file))
        .map_err(|error| format!("cannot read {file}: {error}").into())
}

/// Writes a file, and creates its directory if necessary.
fn write(file: &Path, contents: impl AsRef<[u8]>) -> Result<()> {
    let created = file.parent().map_or(Ok(()), fs::create_dir_all);
    let written = created.and_then(|()| fs::write(file, contents));
    written.map_err(|error| format!("cannot write {}: {error}", file.display()).into())
}
