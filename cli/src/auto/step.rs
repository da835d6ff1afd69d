//! The next step of a server without a cluster, given the answers of all servers (rule R61).

use folkmoot_admin::addresses::Addresses;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::servers::Servers;
use folkmoot_proto::{ClusterId, ServerId};

use super::Settings;
use super::files::{Description, Empty, Volume};
use super::port::Answer;

#[derive(Debug)]
pub(super) enum Step {
    /// Waits for this reason.
    Wait(String),
    /// Creates a cluster for these disks.
    Found(Vec<Volume>),
    /// Becomes one of the first voters, with the first state from any of these servers.
    Begin(ServerId, Description, Vec<String>),
    /// Takes a place in the cluster, and votes only once it has received all data.
    Recover(ServerId, Description),
    /// Asks these servers to add this one.
    Join(Vec<String>),
}

/// A server that has described its cluster.
struct SettledServer<'a> {
    address: String,
    cluster: ClusterId,
    servers: Servers,
    description: &'a Description,
}

/// Chooses the step of the server at `own`. The answers are in the order of `auto.servers`.
pub(super) fn next(
    settings: &Settings,
    (own, volume): (&Addresses, Volume),
    answers: &[Result<Answer, String>],
) -> Step {
    let (mut settled, mut empty, mut obstacles) = (Vec::new(), Vec::new(), Vec::new());
    for (server, answer) in settings.servers.iter().zip(answers) {
        let address = server.peer();
        match answer {
            Ok(Answer::Empty(answer)) => empty.push((server, *answer)),
            Ok(Answer::Cluster(description)) => {
                match Bootstrap::from_bytes(description.bootstrap.as_bytes()) {
                    Ok(file) if Some(file.cluster) == settings.replace => obstacles.push(format!(
                        "{address} still belongs to the cluster of auto.replace: restart it"
                    )),
                    Ok(file) => settled.push(SettledServer {
                        address,
                        cluster: file.cluster,
                        servers: (description.servers.clone())
                            .unwrap_or_else(|| Servers::from_bootstrap(&file)),
                        description,
                    }),
                    Err(error) => obstacles.push(format!("{address}: {error}")),
                }
            }
            Ok(other) => obstacles.push(format!("{address}: unexpected answer {other:?}")),
            Err(error) => obstacles.push(format!("{address}: {error}")),
        }
    }
    match settled
        .iter()
        .max_by_key(|one| (one.servers.last_id, one.servers.has_changed()))
    {
        Some(newest) => enter(newest, &settled, (own, volume)),
        None if obstacles.is_empty() => found(settings, own, &empty),
        // A server that does not answer may have the only copy of the data.
        None => Step::Wait(format!(
            "a new cluster begins only when all servers answer that they have none ({})",
            obstacles.join("; ")
        )),
    }
}

fn enter(
    newest: &SettledServer,
    settled: &[SettledServer],
    (own, volume): (&Addresses, Volume),
) -> Step {
    if let Some(other) = settled.iter().find(|one| one.cluster != newest.cluster) {
        return Step::Wait(format!(
            "{} belongs to cluster {}, but {} to cluster {}: name the wrong one in auto.replace",
            newest.address, newest.cluster, other.address, other.cluster
        ));
    }
    let addresses = settled.iter().map(|one| one.address.clone()).collect();
    let mut listed = newest.servers.servers.iter();
    let Some(record) = listed.find(|record| record.peer_address == own.peer()) else {
        return Step::Join(addresses);
    };
    let mut description = newest.description.clone();
    if description.founders.contains(&volume) && !newest.servers.has_changed() {
        description.servers = None;
        return Step::Begin(record.id, description, addresses);
    }
    description.servers = Some(newest.servers.clone());
    Step::Recover(record.id, description)
}

/// All servers choose the same founder: the first one, unless another has more recent data to offer.
fn found(settings: &Settings, own: &Addresses, empty: &[(&Addresses, Empty)]) -> Step {
    let offer = |one: &Empty| one.rescued.filter(|_| settings.restore.is_none());
    let best = empty.iter().rev().max_by_key(|(_, answer)| offer(answer));
    match best {
        Some((founder, _)) if *founder != own => Step::Wait(format!(
            "{} creates the cluster: see its log",
            founder.peer()
        )),
        _ => Step::Found(empty.iter().map(|(_, answer)| answer.volume).collect()),
    }
}
