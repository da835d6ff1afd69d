//! The installed components with their names, computed a second time.

use std::collections::BTreeMap;

use folkmoot_proto::Digest;
use folkmoot_proto::effect::Effect;

#[derive(Clone, Debug, Default)]
pub(crate) struct Components {
    /// The names of sealed uploads.
    sealed: BTreeMap<Digest, String>,
    installed: BTreeMap<Digest, Vec<String>>,
}

impl Components {
    /// Returns the names of a component, if it is installed.
    pub(crate) fn names(&self, digest: Digest) -> Option<&[String]> {
        self.installed.get(&digest).map(Vec::as_slice)
    }

    pub(super) fn effect(&mut self, effect: &Effect) -> Result<(), String> {
        match effect {
            Effect::SealUpload { digest, name, .. } => {
                self.sealed.insert(*digest, name.clone());
            }
            Effect::DropUpload { digest } => drop(self.sealed.remove(digest)),
            Effect::MoveUpload { from, to } => {
                let name = self.sealed.remove(from);
                self.sealed.extend(name.map(|name| (*to, name)));
            }
            Effect::PutComponent { digest, .. } => {
                let name = self
                    .sealed
                    .remove(digest)
                    .ok_or("it has no sealed upload")?;
                if self.installed.insert(*digest, vec![name]).is_some() {
                    return Err("it is installed".to_owned());
                }
            }
            Effect::NameComponent { digest, names } => {
                let former = self.installed.get_mut(digest);
                former.ok_or("it is not installed")?.clone_from(names);
            }
            Effect::RemoveComponent { digest } => {
                self.installed.remove(digest).ok_or("it is not installed")?;
            }
            _ => {}
        }
        Ok(())
    }
}
