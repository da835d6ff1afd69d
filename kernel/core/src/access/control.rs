//! The rights that connections and their control requests need.
//!
//! Listeners decide on the last applied document. So these requests need no leader, and they are
//! answered while execution is busy.

use std::sync::Arc;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::access::{
    Access, ClusterPart, Credential, Denial, Right, Rights, Target, is_built_in,
};
use folkmoot_proto::client::{CalledPlugin, ControlRequest, ServerStatus};
use folkmoot_proto::health::{CLIENT_EXPIRY, LOCK_OUT, ServerHealth};
use folkmoot_proto::join::JoinRequest;
use folkmoot_proto::peer::{LeaderRequest, RelayedChange};
use folkmoot_proto::released::expiry_in;
use folkmoot_proto::servers::ServerChange;
use folkmoot_proto::{ConnEpoch, MountId, ServerId, SessionId};

use super::Permitted;
use super::joins::{Joins, server_named};
use crate::state::{LEVEL_OF_ACCESS, LEVEL_OF_GATEWAY_NAMES, State, View};

const SERVERS: Target<'static> = Target::Cluster(ClusterPart::Servers);

/// A control request that may be executed, sorted by its executor.
#[derive(Debug)]
pub enum Control {
    /// Clients repeat their hello to find out whether the server still answers.
    Hello,
    Heartbeat(Permitted<Heartbeat>),
    Operator(Permitted<OperatorRequest>),
    BackUp(Permitted<BackUp>),
    Renew(Permitted<Renewal>),
    Join(Permitted<JoinRequest>),
}

/// A heartbeat. It counts only for the sessions that are attached through its connection.
#[derive(Debug)]
pub struct Heartbeat {
    pub sequence: u64,
    pub sessions: Vec<(SessionId, ConnEpoch)>,
}

/// A request that the owner of consensus answers.
#[derive(Debug)]
pub enum OperatorRequest {
    Status,
    Health,
    Change(ServerChange),
    Transfer(Option<ServerId>),
}

impl OperatorRequest {
    /// Returns the request for another server, if only the leader can carry it out.
    #[must_use]
    pub fn for_leader(&self) -> Option<LeaderRequest> {
        match self {
            Self::Status | Self::Health => None,
            Self::Change(change) => Some(LeaderRequest::Change(change.clone())),
            Self::Transfer(to) => Some(LeaderRequest::Transfer(*to)),
        }
    }
}

/// A request for the whole state.
#[derive(Debug)]
pub struct BackUp;

/// A new certificate for this server and its key, in PEM.
pub struct Renewal {
    pub certificate: Vec<u8>,
    pub key: Vec<u8>,
}

impl core::fmt::Debug for Renewal {
    fn fmt(&self, out: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        out.write_str("Renewal(..)")
    }
}

/// The part of an applied state with which listeners decide.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gate {
    access: Option<Arc<Access>>,
    feature_level: u32,
    joins: Joins,
}

impl Gate {
    pub fn new(view: &State) -> Self {
        Self {
            access: view.access().cloned(),
            feature_level: view.feature_level(),
            joins: Joins::new(view),
        }
    }

    #[must_use]
    pub fn access(&self) -> Option<&Access> {
        self.access.as_deref()
    }

    #[must_use]
    pub fn document_version(&self) -> Option<u64> {
        self.access().map(Access::version)
    }

    /// Returns whether certificates and SASL users have their own identities at the gateway.
    #[must_use]
    pub fn has_gateway_names(&self) -> bool {
        self.feature_level >= LEVEL_OF_GATEWAY_NAMES
    }

    /// Returns whether all servers tell HTTP clients what their responses reflect. Servers that did not
    /// have applied less than this one.
    #[must_use]
    pub fn all_report_seen(&self) -> bool {
        self.feature_level >= crate::state::LEVEL_OF_SEEN
    }

    /// Returns whether all servers have the HTTP route `sync`, and none can go back to a release without it.
    #[must_use]
    pub fn all_serve_sync(&self) -> bool {
        self.feature_level >= crate::state::LEVEL_OF_SYNC
    }

    #[must_use]
    pub fn joins(&self) -> &Joins {
        &self.joins
    }

    /// Returns the rights of a credential that may have a connection.
    ///
    /// # Errors
    ///
    /// It is revoked, its identity has no role, or the cluster cannot have roles yet.
    pub fn admit<'a>(&'a self, credential: &'a Credential) -> Result<Rights<'a>, Denial> {
        if self.feature_level < LEVEL_OF_ACCESS && !is_built_in(&credential.identity) {
            return Err(Rights::new(None, &credential.identity).denial(&format!(
                "needs feature level {LEVEL_OF_ACCESS}, which this server has not reached: \
                 upgrade and start all servers, and apply an access document"
            )));
        }
        self.joins.admit(&credential.identity)?;
        Rights::admit(self.access(), credential)
    }

    /// Checks a control request.
    ///
    /// # Errors
    ///
    /// The credential is not admitted, or its identity lacks the right.
    pub fn permit(
        &self,
        credential: &Credential,
        request: ControlRequest,
    ) -> Result<Control, Denial> {
        let rights = self.admit(credential)?;
        let on_servers = || rights.check(Right::Manage, SERVERS);
        // Only a join token is admitted without one.
        let any_role = || match rights.is_unlimited() || rights.roles().next().is_some() {
            true => Ok(()),
            false => Err(rights.denial("needs a role to see the status of servers")),
        };
        let operator = |request| Control::Operator(Permitted(request));
        match request {
            ControlRequest::Hello { cluster: _ } | ControlRequest::HelloWithToken(_) => {
                Ok(Control::Hello)
            }
            ControlRequest::Heartbeat { sequence, sessions } => {
                let heartbeat = Heartbeat { sequence, sessions };
                Ok(Control::Heartbeat(Permitted(heartbeat)))
            }
            ControlRequest::Status => any_role().map(|()| operator(OperatorRequest::Status)),
            ControlRequest::Health => any_role().map(|()| operator(OperatorRequest::Health)),
            ControlRequest::ChangeServers(change) => {
                on_servers().map(|()| operator(OperatorRequest::Change(*change)))
            }
            ControlRequest::TransferLeadership { to } => {
                on_servers().map(|()| operator(OperatorRequest::Transfer(to)))
            }
            ControlRequest::RenewCertificate { certificate, key } => {
                on_servers().map(|()| Control::Renew(Permitted(Renewal { certificate, key })))
            }
            ControlRequest::Join(request) => {
                match &*request {
                    JoinRequest::Deposit(_) => on_servers()?,
                    JoinRequest::Certify(own)
                        if server_named(rights.identity()) == Some(own.server) => {}
                    JoinRequest::Certify(_) => {
                        return Err(rights.denial("needs the join token of this server"));
                    }
                }
                Ok(Control::Join(Permitted(*request)))
            }
            ControlRequest::BackUp => rights
                .check(Right::Read, Target::Cluster(ClusterPart::Backups))
                .map(|()| Control::BackUp(Permitted(BackUp))),
        }
    }

    /// Checks a request that another server has relayed. That server must have applied the same document.
    /// With an earlier one, it can have missed a revocation. With none, it has not logged the request.
    #[must_use]
    pub fn permit_relayed(&self, change: &RelayedChange) -> Option<Permitted<OperatorRequest>> {
        let request = match change.request.clone() {
            LeaderRequest::Change(change) => OperatorRequest::Change(change),
            LeaderRequest::Transfer(to) => OperatorRequest::Transfer(to),
        };
        let rights = self.admit(&change.credential);
        let has_right = rights.is_ok_and(|rights| rights.has(Right::Manage, SERVERS));
        let is_permitted = has_right && change.document == self.document_version();
        (is_permitted || mutation::is_on(Mutation::RelayedChangeUnchecked))
            .then_some(Permitted(request))
    }

    /// Removes the plugins and detectors that an identity may not read from a status. Positions and
    /// totals remain. `path_of` returns the path of a mount.
    pub fn filter_status<'a>(
        &self,
        identity: &str,
        status: &mut ServerStatus,
        path_of: impl Fn(MountId) -> Option<&'a str>,
    ) {
        let rights = Rights::new(self.access(), identity);
        let reads = |target: Target<'_>| rights.has(Right::Read, target);
        let default = Target::Cluster(ClusterPart::Detector);
        status.detectors.retain(|detector| match &*detector.group {
            "" => reads(default),
            group => reads(Target::Group(group)),
        });
        if let Some(plugins) = &mut status.plugins {
            plugins.retain(|usage| match usage.plugin {
                CalledPlugin::Mount(mount) => reads(Target::Path(path_of(mount).unwrap_or("/"))),
                // The figures of a policy add up the calls of all groups and of the default detector.
                CalledPlugin::Policy(_) => reads(default),
            });
        }
    }

    /// Removes the messages of the problems from a report, unless the identity may read about servers.
    /// They name files, stores and plugins. The codes remain, so that the status does not claim health.
    /// The names of other clients need the right to read the document instead.
    pub fn filter_health(&self, identity: &str, health: &mut ServerHealth) {
        let rights = Rights::new(self.access(), identity);
        if !rights.has(Right::Read, Target::Cluster(ClusterPart::Servers)) {
            health.trust.clear();
        }
        for problem in &mut health.problems {
            let code = &problem.code;
            let names_clients = [CLIENT_EXPIRY, LOCK_OUT].contains(&code.as_str());
            let needed = Target::Cluster(match names_clients {
                true => ClusterPart::Access,
                false => ClusterPart::Servers,
            });
            if !rights.has(Right::Read, needed) {
                let own = expiry_in(&problem.message, identity).filter(|_| names_clients);
                problem.message = match own {
                    Some(own) => own.to_owned(),
                    None => format!(
                        "the problem {code}: its details need read on {}",
                        needed.text()
                    ),
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gate(feature_level: u32, json: Option<&str>) -> Gate {
        let access = |json| Access::new(1, serde_json::from_str(json).unwrap()).unwrap();
        Gate {
            access: json.map(access).map(Arc::new),
            joins: Joins::default(),
            feature_level,
        }
    }

    /// Returns a letter for each kind of request that is permitted.
    fn permitted(gate: &Gate, identity: &str) -> String {
        let (server, accept_fewer_failures) = (ServerId(1), false);
        let remove = ServerChange::Remove {
            server,
            accept_fewer_failures,
        };
        let (certificate, key, sequence, sessions) = Default::default();
        let requests = [
            ('a', ControlRequest::Heartbeat { sequence, sessions }),
            ('s', ControlRequest::Status),
            ('h', ControlRequest::Health),
            ('b', ControlRequest::BackUp),
            ('c', ControlRequest::ChangeServers(Box::new(remove))),
            ('t', ControlRequest::TransferLeadership { to: None }),
            ('r', ControlRequest::RenewCertificate { certificate, key }),
        ];
        let credential = Credential::named(identity);
        let letter = |(letter, request)| gate.permit(&credential, request).ok().map(|_| letter);
        requests.into_iter().filter_map(letter).collect()
    }

    #[test]
    fn r54_each_control_request_needs_its_right() {
        let document = r#"{"role": {
            "pay": {"members": ["pay"], "manage": ["/"], "write": ["cluster:servers"]},
            "backups": {"members": ["cron"], "read": ["cluster:backups"]},
            "servers": {"members": ["ops"], "manage": ["cluster:servers"]}}}"#;
        let (old, open, closed) = (gate(1, None), gate(2, None), gate(2, Some(document)));
        for (gate, identity, expected) in [
            (&closed, "pay", "ash"),
            (&closed, "cron", "ashb"),
            (&closed, "ops", "ashctr"),
            (&closed, "root", "ashbctr"),
            (&closed, "join:4", ""),
            (&open, "join:4", ""),
            (&closed, "client", ""),
            (&open, "client", "ashbctr"),
            (&open, "ops", ""),
            (&old, "client", "ashbctr"),
            (&old, "root", "ashbctr"),
        ] {
            assert_eq!(permitted(gate, identity), expected, "{identity}");
        }
        let denial = old.admit(&Credential::named("ops")).unwrap_err();
        assert!(denial.to_string().starts_with("ops needs feature level 2"));
    }
}
