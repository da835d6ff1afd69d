//! `folkmoot plugin check`: asks a plugin's schema about a configuration, and then the plugin itself.

use folkmoot_client::access::AccessControl;
use folkmoot_client::{Digest, PolicyConfig, Session};
use folkmoot_core::plugin::RECIPE;
use folkmoot_core::policy::{PolicyWorld, TEAM_DETECTOR_MS};
use folkmoot_host::schemas::Schemas;
use folkmoot_sdk::policy::BAD_CONFIGURATION;

use crate::components::with_digest;
use crate::failure::{Code, Failure};
use crate::ui::note;

pub(super) async fn run(
    session: &Session,
    digest: Digest,
    configuration: String,
) -> Result<(), Failure> {
    let plugins = session.plugins().await?;
    let mut is_detector = false;
    if let Some(plugin) = with_digest(&plugins, digest) {
        // Servers install a component even if its schema is invalid.
        match Schemas::for_configuration(&plugin.description) {
            Ok(schemas) => schemas
                .check_configuration(configuration.as_bytes())
                .map_err(|error| Failure::rejected(BAD_CONFIGURATION, error))?,
            Err(error) => note(format!("only the plugin is asked, because {error}")),
        }
        if plugin.world() == RECIPE {
            return ask_recipe(session, digest, configuration).await;
        }
        is_detector = plugin.world() == PolicyWorld::FailureDetector.name();
    }
    let choice = PolicyConfig {
        digest,
        configuration,
    };
    session.check_policy(choice).await?;
    if is_detector && has_teams(session).await {
        note(format!(
            "this check has assessed no sessions. If several teams use failure detectors, each call \
             gets only {TEAM_DETECTOR_MS} ms: measure the calls with `folkmoot plugin shadow`"
        ));
    }
    Ok(())
}

/// Returns whether the cluster has an access document. Servers of the first release refuse the question.
async fn has_teams(session: &Session) -> bool {
    let whoami = AccessControl::new(session).whoami().await;
    whoami.is_ok_and(|whoami| whoami.version > 0)
}

/// A recipe is configured only for a mount. So this is a dry run at one that has this recipe,
/// or else of a new one.
async fn ask_recipe(session: &Session, digest: Digest, config: String) -> Result<(), Failure> {
    let mounts = session.mounts().await?.into_iter();
    let paths = mounts.filter(|it| it.digest == digest).map(|it| it.path);
    for path in paths.chain(["/plugin-check".to_owned()]) {
        let checked = session.check_mount(&path, digest, config.as_str()).await;
        match checked.map_err(Failure::from) {
            Err(failure) if failure.code == Code::AccessDenied => {}
            other => return other.map(drop),
        }
    }
    note("only the schema is checked, because you manage no mount of this recipe");
    Ok(())
}
