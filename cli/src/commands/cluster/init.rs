//! `folkmoot init`: creates the files of a new cluster.

use folkmoot_admin::addresses::ServerSpec;
use folkmoot_admin::init::{Plan, create, existing};

use super::args;
use crate::failure::Failure;
use crate::ui::Output;

pub(crate) fn run(init: &args::Init, output: Output) -> Result<(), Failure> {
    let (servers, noun) = match init.members.is_empty() {
        true => (&init.new.servers, "server"),
        false => (&init.members, "member"),
    };
    let plan = Plan {
        audit: init.new.audit.clone(),
        ..Plan::new(servers, init.segment_bytes)
    };
    if init.keep_existing
        && let Some(kept) = existing(&plan, &init.new.out)?
    {
        let (cluster, out) = (kept.cluster, kept.directory.display());
        return output.print_lines(vec![format!("Kept cluster {cluster} in {out}.")], &kept);
    }
    let created = create(&plan, &init.new.out, |directory| {
        crate::renamed::use_former_files(directory, &init.members)
    })?;
    let (cluster, out) = (created.cluster, created.directory.display());
    let mut lines = vec![format!(
        "Created cluster {cluster} in {out}. Start its servers with:"
    )];
    for ServerSpec { id, .. } in servers {
        lines.push(format!(
            "  folkmoot server --config {out}/{noun}-{id}/server.toml"
        ));
    }
    lines.push(format!(
        "Connect with --context {out}/context.toml. Never hand out this directory, because {out}/ca.key \
         can create any certificate: `folkmoot certificate client` writes a directory for a client."
    ));
    lines.push(
        "Once the servers run, `folkmoot plugin install --standard` adds locks, elections and the \
         other standard plugins."
            .to_owned(),
    );
    output.print_lines(lines, &created)
}
