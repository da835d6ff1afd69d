//! The lines `!configure` and `!upgrade`, which the scenarios of all kinds of plugins have.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use folkmoot_host::World;
use folkmoot_host::schemas::Schemas;
use folkmoot_proto::Digest;

use super::uses::Uses;
use super::{Stage, first_word, policy, recipe};
use crate::commands::plugin::project::component::{Component, Examined};
use crate::failure::Failure;

/// An error code and its message.
pub(super) type Refused = (String, String);

pub(super) fn bad_configuration(reason: impl std::fmt::Display) -> Refused {
    ("bad-configuration".to_owned(), reason.to_string())
}

/// A compiled component and its schemas.
pub(super) struct Plugin {
    pub(super) examined: Examined,
    pub(super) schemas: Schemas,
    pub(super) digest: Digest,
    /// What its calls have used, in all scenarios.
    pub(super) uses: RefCell<Uses>,
}

impl Plugin {
    pub(super) fn new(examined: Examined) -> Result<Self, Failure> {
        let schemas = Schemas::new(&examined.manifest.json);
        let schemas = schemas.map_err(|error| examined.component.refused(error))?;
        Ok(Self {
            digest: Digest::sha256(&examined.component.bytes),
            examined,
            schemas,
            uses: RefCell::default(),
        })
    }
}

/// A stage whose plugin can change.
pub(super) trait Replaceable: Stage {
    /// Continues with this plugin and configuration. A refusal changes nothing.
    fn replace(&mut self, plugin: &Rc<Plugin>, configuration: &str) -> Result<(), Refused>;

    /// Inserts earlier replies into JSON.
    fn expand(&self, json: &str) -> Result<String, String> {
        Ok(json.to_owned())
    }

    /// Returns the mount, if the plugin is a recipe.
    fn calls(&mut self) -> Option<&mut recipe::Calls> {
        None
    }
}

/// A stage with its present plugin and configuration.
pub(super) struct Changes {
    stage: Box<dyn Replaceable>,
    scenarios: PathBuf,
    /// The project's own component.
    built: Rc<Plugin>,
    present: Rc<Plugin>,
    configuration: String,
    /// The refusal of a change, which the next line must expect.
    refused: Option<Refused>,
}

impl Changes {
    pub(super) fn start(built: &Rc<Plugin>, scenarios: &Path) -> Self {
        let (bytes, components) = (&built.examined.component.bytes, &built.examined.components);
        let stage: Box<dyn Replaceable> = match built.examined.manifest.world {
            World::Recipe => Box::new(recipe::Calls::start(built)),
            World::Rebalancer => Box::new(policy::Plans::start(bytes, components)),
            World::FailureDetector => Box::new(policy::Verdicts::start(bytes, components)),
        };
        Self {
            stage,
            scenarios: scenarios.to_owned(),
            built: Rc::clone(built),
            present: Rc::clone(built),
            configuration: String::new(),
            refused: None,
        }
    }

    /// Returns the mount, if it runs the project's own recipe.
    pub(super) fn calls_of_built(&mut self) -> Option<&mut recipe::Calls> {
        let is_built = self.present.digest == self.built.digest;
        self.stage.calls().filter(|_| is_built)
    }

    /// Compiles a file in the project or beside the scenarios, or a standard plugin.
    fn load(&self, name: &str) -> Result<Rc<Plugin>, Failure> {
        if name.is_empty() {
            return Ok(Rc::clone(&self.built));
        }
        let places = [
            self.scenarios.with_file_name(name),
            self.scenarios.join(name),
        ];
        let file = places.into_iter().find(|file| file.is_file());
        let component = Component::read(&file.unwrap_or_else(|| name.into()))?;
        let examined = component.examine_in(Arc::clone(&self.built.examined.components))?;
        let (found, wanted) = (examined.manifest.world, self.built.examined.manifest.world);
        if found != wanted {
            let text = format!("{name} is a {found}: name a {wanted}");
            return Err(Failure::configuration(text));
        }
        Plugin::new(examined).map(Rc::new)
    }

    fn change(&mut self, plugin: Rc<Plugin>, configuration: String) -> Result<(), Refused> {
        let checked = plugin.schemas.check_configuration(configuration.as_bytes());
        checked.map_err(bad_configuration)?;
        self.stage.replace(&plugin, &configuration)?;
        (self.present, self.configuration) = (plugin, configuration);
        Ok(())
    }
}

impl Stage for Changes {
    fn act(&mut self, session: &str, line: &str) -> Result<(), String> {
        let (word, rest) = first_word(line);
        let (plugin, configuration) = match (word, self.built.examined.manifest.world.policy()) {
            // A recipe can have an operation `configure`.
            ("!configure", _) | ("configure", Some(_)) => {
                (Rc::clone(&self.present), self.stage.expand(rest)?)
            }
            ("!upgrade", _) => {
                let (file, json) = rest.split_at(rest.find('{').unwrap_or(rest.len()));
                let plugin = self.load(file.trim()).map_err(|error| error.to_string())?;
                match json {
                    "" => (plugin, self.configuration.clone()),
                    json => (plugin, self.stage.expand(json)?),
                }
            }
            _ => return self.stage.act(session, line),
        };
        self.refused = self.change(plugin, configuration).err();
        Ok(())
    }

    fn check(&mut self, session: &str, expected: &str) -> Result<(), String> {
        match self.refused.take() {
            Some(refused) => recipe::check(expected, &refused),
            None => self.stage.check(session, expected),
        }
    }

    fn require_success(&self) -> Result<(), String> {
        match &self.refused {
            Some((code, message)) => Err(format!("{code}: {message}")),
            None => self.stage.require_success(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::play;
    use super::*;

    #[test]
    fn a_scenario_changes_its_mount_and_is_held_to_the_schemas() {
        let lock = Component::read(Path::new("lock")).unwrap();
        let mut examined = lock.examine().unwrap();
        let acquire = json!({
            "name": "acquire",
            "arguments": {"properties": {"name": {"type": "string", "maxLength": 1}}},
            "reply": {"type": "string"},
        });
        examined.manifest.json = json!({"operations": [acquire]}).to_string();
        let untrue = Rc::new(Plugin::new(examined).unwrap());
        let run = |text: &str| play(text, &mut Changes::start(&untrue, Path::new("scenarios")));

        let queued = "!upgrade lock\nacquire {\"name\": \"a\"}\n=> $grant\n\
                      bob: acquire {\"name\": \"a\"}\n";
        for passing in [
            format!("{queued}release $grant\nbob: => $next").as_str(),
            "acquire {\"name\": 1}\n=> bad-arguments",
            "!configure nonsense\n=> bad-configuration",
        ] {
            assert_eq!(run(passing), Ok(()), "{passing}");
        }
        let after_wait = format!("{queued}!upgrade\nrelease $grant");
        let too_early = format!("{queued}bob: => $next");
        for (failing, line, part) in [
            ("acquire {\"name\": \"ab\"}", 1, "accepts"),
            ("acquire {\"name\": \"a\"}", 1, "replies"),
            ("!configure nonsense\n!wait 1", 1, "bad-configuration"),
            (after_wait.as_str(), 6, "replies"),
            (too_early.as_str(), 5, "not waits"),
        ] {
            let (number, reason) = run(failing).unwrap_err();
            assert!(
                number == line && reason.contains(part),
                "{number}: {reason}"
            );
        }
    }
}
