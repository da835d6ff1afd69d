//! The creation of a map. The request for a large one is executed twice: first it reserves a hidden
//! map, and once the leader has filled that, it publishes it (rule R68).

use folkmoot_proto::client::{Operation, Request};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group::{check_name, members_path};
use folkmoot_proto::partition::{
    EnsureMap, HiddenMap, Layout, MapConfig, MapData, MapOperation, MapRecord, PartitionId,
};
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{MapId, RequestId, SessionId};

use super::operations::{bad, check_config, check_partitions};
use crate::state::{LEVEL_OF_HIDDEN_MAPS, View};
use crate::transaction::TransactionBuilder;
use crate::transaction::group_pool::make_group;

/// Maximum number of partitions of a map that one transaction creates or removes.
const AT_ONCE_MAX: usize = 2048;

/// Returns whether a map of this size is created and deleted in steps.
pub(super) fn takes_steps(view: &impl View, partitions: usize) -> bool {
    partitions > AT_ONCE_MAX && view.feature_level() >= LEVEL_OF_HIDDEN_MAPS
}

/// A request for a new map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Creation<'a> {
    creator: (SessionId, RequestId),
    pub(crate) group: &'a str,
    settings: Settings<'a>,
    pub(crate) layout: &'a Layout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Settings<'a> {
    Whole(&'a MapConfig),
    Ensured(&'a EnsureMap),
}

fn parts(operation: &Operation) -> Option<(&str, Settings<'_>, &Layout)> {
    match operation {
        Operation::Map {
            group,
            operation: MapOperation::Create { config, layout },
        } => Some((group.as_str(), Settings::Whole(config), layout)),
        Operation::Kernel(call) if let Some(call) = call.ensured_map() => Some((
            call.group.as_str(),
            Settings::Ensured(call),
            call.layout.as_ref()?,
        )),
        _ => None,
    }
}

/// Returns the group and the partitions of the map that an operation would create now.
pub(crate) fn new_map<'a>(
    view: &impl View,
    operation: &'a Operation,
) -> Option<(&'a str, &'a Layout)> {
    let (group, _, layout) = parts(operation)?;
    view.map_of(group).is_none().then_some((group, layout))
}

impl<'a> Creation<'a> {
    /// Returns none for any other request.
    pub(crate) fn new(session: SessionId, request: &'a Request) -> Option<Self> {
        let (group, settings, layout) = parts(&request.operation)?;
        Some(Self {
            creator: (session, request.id),
            group,
            settings,
            layout,
        })
    }

    /// Returns the request's hidden map, if it is complete.
    fn filled(self, view: &impl View) -> Option<MapId> {
        let own = view.hidden_maps().into_iter().find(|(_, hidden)| {
            hidden.creator == Some(self.creator)
                && hidden.group == self.group
                && (hidden.partitions as usize, hidden.reserved) == (self.layout.count(), 0)
        });
        own.map(|(map, _)| map)
    }

    /// Checks the configuration and the layout, and begins the hidden map.
    pub(crate) fn reserve(self, builder: &mut TransactionBuilder) -> Result<Outcome, Refusal> {
        check_name("group", self.group).map_err(bad)?;
        // The group appears only with its map.
        let mark = builder.mark();
        self.prepare(builder)?;
        builder.roll_back(mark);
        let hidden = Box::new(HiddenMap {
            group: self.group.to_owned(),
            creator: Some(self.creator),
            partitions: 0,
            reserved: u32::try_from(self.layout.count()).unwrap_or(u32::MAX),
            reserved_name_bytes: u32::try_from(self.layout.name_bytes()).unwrap_or(u32::MAX),
        });
        builder.effect(Effect::ReserveMap { hidden })?;
        Ok(Outcome::MapChanged)
    }

    /// Returns whether the request must begin with [`Creation::reserve`].
    pub(crate) fn must_reserve(self, view: &impl View) -> bool {
        takes_steps(view, self.layout.count())
            && view.map_of(self.group).is_none()
            && self.filled(view).is_none()
    }

    /// Checks the request, and creates its group. Returns its complete hidden map, if it has one.
    fn prepare(self, builder: &mut TransactionBuilder) -> Result<Option<MapId>, Refusal> {
        match self.settings {
            Settings::Whole(config) => check_config(builder, config)?,
            Settings::Ensured(call) => check_config(builder, &call.config(&MapConfig::default()))?,
        }
        let filled = self.filled(builder.view());
        if filled.is_none() {
            self.layout.validate().map_err(bad)?;
        }
        if builder.view().map_of(self.group).is_some() {
            let group = self.group.to_owned();
            return Err(Refusal::MapExists { group });
        }
        if filled.is_none() {
            check_partitions(builder, self.group, self.layout.count())?;
        }
        make_group(builder, self.group).map(|()| filled)
    }
}

/// Returns whether a request only publishes a hidden map, whose space and work are paid for.
pub(crate) fn publishes(view: &impl View, session: SessionId, request: &Request) -> bool {
    Creation::new(session, request).is_some_and(|it| it.filled(view).is_some())
}

/// Creates a map, or publishes the one that was filled for this request.
pub(super) fn create(
    builder: &mut TransactionBuilder,
    creator: (SessionId, RequestId),
    group: &str,
    config: MapConfig,
    layout: Layout,
) -> Result<Outcome, Refusal> {
    let creation = Creation {
        creator,
        group,
        settings: Settings::Whole(&config),
        layout: &layout,
    };
    let filled = creation.prepare(builder)?;
    let members = builder
        .view()
        .children(&members_path(group), None, usize::MAX);
    let count = u32::try_from(layout.count()).unwrap_or(u32::MAX);
    let zxid = builder.stamp().zxid;
    let record = Box::new(MapRecord {
        group: group.to_owned(),
        config,
        layout: zxid,
        members,
        next_partition: PartitionId(count),
        partitions: count,
        frozen: false,
        breaker: None,
        // No partition has an owner yet, so the first plan needs no approval.
        approved: true,
        data: MapData::default(),
        changed: zxid,
    });
    builder.effect(match filled {
        Some(map) => Effect::PublishMap { map, record },
        None => Effect::CreateMap { record, layout },
    })?;
    Ok(Outcome::MapChanged)
}
