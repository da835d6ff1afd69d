//! `folkmoot plugin bindings`: writes a typed client from the schemas of a recipe.

mod go;
mod java;
mod layout;
mod model;
mod names;
mod python;
mod typescript;

use std::path::Path;

use clap::{Args, ValueEnum};
use folkmoot_client::Session;
use folkmoot_host::World;
use serde::Serialize;
use serde_json::Value;

use self::model::{Recipe, Type};
use super::component::{self, Component};
use crate::args::{Format, Global};
use crate::components;
use crate::connect::{Interrupts, with_session};
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};

#[derive(Debug, Args)]
pub(crate) struct Bindings {
    /// File of a component, directory of a project, or name of a standard recipe. Otherwise an
    /// installed plugin: NAME, NAME@VERSION, or the first digits of its digest.
    #[arg(default_value = ".")]
    plugin: String,
    /// Programming language of the client.
    #[arg(long, value_enum)]
    language: Language,
    /// Package of the class for Java. Default: the recipe's name, in lower case and without hyphens.
    #[arg(long, value_name = "NAME", value_parser = java::parse_package)]
    package: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Language {
    Python,
    Go,
    Java,
    #[value(name = "typescript")]
    TypeScript,
}

#[derive(Serialize)]
struct Written {
    source: String,
}

pub(super) async fn run(global: &Global, options: &Bindings, out: Output) -> Result<(), Failure> {
    if options.package.is_some() && options.language != Language::Java {
        return Err(Failure::configuration(
            "--package is only for Java: leave it out",
        ));
    }
    let description = describe(global, &options.plugin).await?;
    let description: Value = serde_json::from_str(&description).map_err(Failure::configuration)?;
    let world = description.get("world").and_then(Value::as_str);
    if let Some(world) = world.filter(|world| *world != World::Recipe.name()) {
        let text = format!(
            "{} is a {world}, but only a recipe has callers",
            options.plugin
        );
        return Err(Code::ComponentRefused.because(text));
    }
    let recipe = Recipe::new(&description);
    let untyped = recipe
        .operations
        .iter()
        .filter(|it| it.arguments == Type::Any);
    let untyped = Vec::from_iter(untyped.map(|it| names::quoted(it.name))).join(", ");
    if !untyped.is_empty() {
        note(format!(
            "the arguments of {untyped} have no type: declare their schemas in the recipe"
        ));
    }
    let source = match options.language {
        Language::Python => python::module(&recipe),
        Language::Go => go::package(&recipe),
        Language::Java => java::class(&recipe, options.package.as_deref()),
        Language::TypeScript => typescript::module(&recipe),
    };
    match out.format == Format::Text {
        true => out.raw(source.as_bytes(), b""),
        false => out.print("", &Written { source }),
    }
}

/// Returns the description of a plugin. Only an installed one needs a cluster.
async fn describe(global: &Global, plugin: &str) -> Result<String, Failure> {
    let path = Path::new(plugin);
    let is_path = plugin == "." || plugin.contains('/') || plugin.ends_with(".wasm");
    let is_standard = !plugin.contains('@') && components::standard_instead_of(path).is_some();
    // The directory for a package of Go often has the name of the plugin, and is no project.
    let component = if path.is_dir() && (is_path || super::Language::detect(path).is_ok()) {
        component::build(path)?
    } else if is_path || is_standard || path.is_file() {
        Component::read(path)?
    } else {
        let list = async |session: &Session| Ok(session.plugins().await?);
        let plugins = with_session(global, Interrupts::End, list).await?;
        let found = components::with_digest(&plugins, components::find(&plugins, plugin)?);
        return Ok(found.map(|it| it.description.clone()).unwrap_or_default());
    };
    Ok(component.examine()?.manifest.json)
}

#[cfg(test)]
mod tests;
