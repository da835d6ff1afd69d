//! The variants that nothing converts for an earlier version, because their senders withhold them.
//!
//! A receiver closes the connection at a variant that it lacks. So each variant that a later version adds
//! needs a conversion in `src/released`, or a line here that says why no earlier program gets it. Refusals
//! and operations of the kernel are always converted, and so are their fields.

pub(super) const GATED: &[&str] = &[
    // The client compares the version of its connection first: `client/src/transport/link.rs`.
    "ControlRequest::Health",
    "ControlRequest::HelloWithToken",
    "ControlRequest::Join",
    // The client replaces these for an earlier server: `adapt` in `client/src/session/driver.rs`. A server
    // replaces `Write` too, below its feature level: `kernel/core/src/execution/frontend/writes.rs`.
    "ClientFrame::OpenFor",
    "ClientFrame::Samples",
    "Query::Access",
    "Query::Loads",
    "Query::Nodes",
    "Query::PluginLog",
    "Query::PolicyReason",
    "Query::Sessions",
    "Query::Ttl",
    "TreeOperation::Write",
    // Each answers only a request that the same version has added.
    "ControlReply::Health",
    "ControlReply::Join",
    "PeerMessage::RelayedResult",
    "PeerMessage::Report",
    "ReadOutcome::Access",
    "ReadOutcome::EndedSessions",
    "ReadOutcome::Loads",
    "ReadOutcome::Nodes",
    "ReadOutcome::PluginLog",
    "ReadOutcome::PolicyReason",
    "ReadOutcome::Sessions",
    "ReadOutcome::Ttl",
    // The server compares the client's version first: `kernel/server/src/listeners/quic`.
    "ControlReply::Outage",
    "ControlReply::ServerKeys",
    "ControlReply::ServerLinks",
    "ControlReply::ServerTrust",
    "ControlReply::Unfit",
    // The server compares the peer's version first: `kernel/server/src/{network,peers}`.
    "PeerMessage::AskReport",
    "PeerMessage::Fitness",
    "PeerMessage::Health",
    "PeerMessage::HealthReport",
    "PeerMessage::Keys",
    "PeerMessage::RelayChange",
    "PeerMessage::Room",
    "PeerMessage::Trust",
    "PeerProcess",
    "StreamPurpose::Greeting",
    // Each needs a feature level, which the cluster reaches only when all servers have the variant (rule R5).
    "LeaderMessage::Announce",
    "LeaderMessage::AnnounceRefusal",
    "LeaderMessage::AttachSessionFor",
    "LeaderMessage::Ceilings",
    "LeaderMessage::IdentifySession",
    "LeaderMessage::OpenSessionFor",
    "LeaderMessage::ReadLoads",
    "LeaderMessage::ReadPluginLog",
    "LeaderMessage::Samples",
    "LeaderMessage::Services",
];
