//! `folkmoot plugin new`: creates a project from a template in `cli/templates`.

use std::path::Path;

use clap::ValueEnum;

use super::{Kind, Language, New, node, packed, python};
use crate::failure::{Code, Failure};
use crate::ui::Output;

/// The name of the plugin in the templates.
const NAME: &str = "my-plugin";
/// The limit of the kernel for the name of a plugin.
const NAME_BYTES_MAX: usize = 64;

/// Checks the name of a plugin, which is also that of its package in all languages.
pub(super) fn name(text: &str) -> Result<String, String> {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if text.starts_with(|c: char| c.is_ascii_lowercase())
        && text.chars().all(allowed)
        && text.len() <= NAME_BYTES_MAX
    {
        return Ok(text.to_owned());
    }
    Err(format!(
        "expected a letter, and then up to {} letters, digits and hyphens, all in lower case",
        NAME_BYTES_MAX - 1
    ))
}

pub(super) fn create(arguments: &New, out: Output) -> Result<(), Failure> {
    let New {
        name,
        kind,
        language,
    } = arguments;
    let directory = Path::new(name);
    if directory.exists() {
        let text = format!("{name} exists already: choose another name, or remove it");
        return Err(Code::Exists.because(text));
    }
    for (path, text) in files(*language, *kind) {
        packed::write(&directory.join(path), &text.replace(NAME, name))?;
    }
    // An editor needs the SDK before the first build.
    match language {
        Language::Rust => packed::unpack_crates(directory)?,
        Language::Python => _ = packed::unpack_sdk(directory, python::SDK)?,
        Language::Javascript | Language::Typescript => {
            _ = packed::unpack_sdk(directory, node::SDK)?
        }
    }
    let text = format!(
        "created {name}; run `folkmoot plugin dev {name}` to try it, and read {name}/README.md"
    );
    out.print(&text, arguments)
}

/// Returns the paths and contents of a new project's files.
fn files(language: Language, kind: Kind) -> Vec<(&'static str, &'static str)> {
    let common = value_name(&language);
    let mut files = Vec::from_iter(packed::template(&common));
    files.extend(packed::template(&format!("{common}-{}", value_name(&kind))));
    if kind != Kind::Recipe {
        files.extend(packed::template(&format!("{common}-policy")));
    }
    files
}

fn value_name(choice: &impl ValueEnum) -> String {
    let value = choice.to_possible_value();
    value.map_or_else(String::new, |value| value.get_name().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_valid_in_all_languages() {
        for valid in ["lock", "rate-limit-2", &"x".repeat(64)] {
            assert_eq!(name(valid), Ok(valid.to_owned()));
        }
        for invalid in ["", "2", "-a", "a_b", "Lock", "a/b", "..", &"x".repeat(65)] {
            assert!(name(invalid).is_err(), "{invalid}");
        }
    }
}
