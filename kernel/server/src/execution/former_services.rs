//! The services that this server has had below feature level 4, where the cluster has no record of
//! them. A file in the data directory stands in for that record, so that a loss is still a problem.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use folkmoot_core::state::LEVEL_OF_CLUSTER_RECORD;
use folkmoot_proto::expected::Service;

use super::expected::describe;
use crate::parts::Parts;
use crate::private_file::PrivateFile;
use crate::problems::ProblemKind;
use crate::services::Services;

const FILE: &str = "expected-services";
/// The time between two looks at the file and the feature level.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The thread that keeps the file.
pub(crate) struct FormerServices {
    file: PathBuf,
    own: BTreeSet<Service>,
    /// The lost services at the last look.
    reported: BTreeSet<Service>,
    services: Services,
}

impl FormerServices {
    /// Returns none if the cluster's record suffices at this `level`.
    pub(crate) fn new(parts: &Parts, level: u32, services: &Services) -> Option<Self> {
        let own = parts.options.services.clone()?;
        let file = parts.config.data.join(FILE);
        (level < LEVEL_OF_CLUSTER_RECORD || file.exists()).then(|| Self {
            file,
            own: own.into_iter().collect(),
            reported: BTreeSet::new(),
            services: services.clone(),
        })
    }

    /// Runs until the server stops.
    pub(crate) fn run(mut self) {
        let mut is_needed = self.look();
        while !self.services.fatal.stops_within(LOOK_EVERY) {
            is_needed = is_needed && self.look();
        }
    }

    /// Reports the lost services, and updates the file. Returns whether the file is still needed.
    fn look(&mut self) -> bool {
        let content = match fs::read(&self.file) {
            Ok(content) => content,
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            // A lack of file descriptors must not pass for the operator's deletion.
            Err(_) => return true,
        };
        let former: BTreeSet<Service> = serde_json::from_slice(&content).unwrap_or_default();
        self.report(&former - &self.own);
        let Some(level) = self.services.state().feature_level() else {
            return false;
        };
        // A full disk has a problem of its own, and the next look tries again.
        if level < LEVEL_OF_CLUSTER_RECORD && !self.own.is_subset(&former) {
            let all = serde_json::json!(&former | &self.own).to_string();
            let _ = PrivateFile::replace(&self.file, all.as_bytes());
        }
        // The record never learns of a loss from before its beginning.
        let is_needed = level < LEVEL_OF_CLUSTER_RECORD || !self.reported.is_empty();
        if !is_needed {
            let _ = fs::remove_file(&self.file);
        }
        is_needed
    }

    fn report(&mut self, lost: BTreeSet<Service>) {
        if lost == self.reported {
            return;
        }
        self.reported = lost;
        let problems = &self.services.problems;
        if self.reported.is_empty() {
            problems.end(ProblemKind::LostService, FILE);
            return;
        }
        let settings = Vec::from_iter(self.reported.iter().map(|lost| describe(*lost).1));
        let message = format!(
            "this server had {} at an earlier start: set that again, or accept the loss by \
             deleting {}",
            settings.join(" and "),
            self.file.display()
        );
        tracing::warn!("{message}");
        problems.begin(ProblemKind::LostService, FILE, message);
    }
}
