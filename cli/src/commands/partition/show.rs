//! `folkmoot partition list` and `folkmoot partition map`.

use std::time::Duration;

use folkmoot_admin::files;
use folkmoot_admin::inspect::awaited::{AwaitedData, awaited};
use folkmoot_admin::inspect::delays::Delays;
use folkmoot_admin::inspect::drains::{Drain, drain};
use folkmoot_admin::inspect::maps::{FullMap, policy_name, totals};
use folkmoot_admin::inspect::outdated::{Succession, successions};
use folkmoot_admin::inspect::ranges::{RangeNotes, Ranges};
use folkmoot_admin::inspect::replicas::{self, ReplicaReport};
use folkmoot_client::{
    Group, MapChanges, MapError, MapMember, MapView, MemberInfo, MemberState, OnLoss, PartitionMap,
    PluginInfo, ReadError, ReadRefusal, Session,
};
use folkmoot_proto::group::GROUPS;
use serde::Serialize;
use tokio::time::Instant;

use super::args::Map;
use super::backlog::Backlog;
use super::picture::Picture;
use super::{range_text, replica_text, svg, terminal};
use crate::args::{Format, Global};
use crate::commands::session::suspended;
use crate::components::with_digest;
use crate::failure::Failure;
use crate::follow::{Lasting, with_lasting_session};
use crate::renamed::with_former_key;
use crate::ui::Output;

/// The shortest time between two drawings of a map that changes continuously.
const DRAW_EVERY: Duration = Duration::from_millis(200);
/// The time between two updates of the age of a map, while the cluster is unreachable.
const AGE_EVERY: Duration = Duration::from_secs(1);

/// Returns the partition maps of all groups.
pub(crate) async fn maps(session: &Session) -> Result<Vec<MapView>, Failure> {
    read_maps(session, MapChanges::view).await
}

async fn read_maps<T>(
    session: &Session,
    read: impl Fn(&MapChanges) -> Result<T, MapError>,
) -> Result<Vec<T>, Failure> {
    let groups = match session.children(GROUPS).await {
        Ok(children) => children.names,
        Err(ReadError::Refused(ReadRefusal::NoNode { .. })) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    let mut maps = Vec::new();
    for group in groups {
        match read(&PartitionMap::new(session, &group).watch().await?) {
            Ok(view) => maps.push(view),
            Err(MapError::NoMap { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(maps)
}

pub(super) async fn list(session: &Session, out: Output) -> Result<(), Failure> {
    let plugins = session.plugins().await?;
    let summaries = read_maps(session, |map| map.read(|full| totals(full, &plugins))).await?;
    let headings = [
        "GROUP",
        "PARTITIONS",
        "REPLICAS",
        "MEMBERS",
        "UNOWNED",
        "MOVING",
        "CATCHING UP",
        "QUEUED",
        "POLICY",
    ];
    out.list(headings, &summaries, |totals| {
        let map = &totals.summary;
        [
            map.group.clone(),
            map.partitions.to_string(),
            map.replicas.to_string(),
            map.live_members.to_string(),
            map.unowned.to_string(),
            (map.moving - totals.catching_up).to_string(),
            totals.catching_up.to_string(),
            totals.queued.to_string(),
            map.policy.clone(),
        ]
    })
}

/// What a command has shown of a map, in all its sessions.
#[derive(Default)]
struct Shown {
    any: bool,
    changes: u64,
}

/// Shows a map once.
pub(super) async fn map(session: &Session, arguments: &Map, out: Output) -> Result<(), Failure> {
    draw(session, arguments, &mut Shown::default(), out).await
}

/// Shows a map again after each change, through any outage.
pub(super) async fn watch(global: &Global, arguments: &Map, out: Output) -> Result<(), Failure> {
    let body = async |lasting: &mut Lasting| {
        let mut shown = Shown::default();
        loop {
            match draw(lasting.session(), arguments, &mut shown, out).await {
                Err(failure) if shown.any => lasting.recover(failure).await?,
                result => return result,
            }
        }
    };
    with_lasting_session(global, body).await
}

async fn draw(
    session: &Session,
    arguments: &Map,
    shown: &mut Shown,
    out: Output,
) -> Result<(), Failure> {
    let map = PartitionMap::new(session, &arguments.group);
    let mut changes = map.watch().await?;
    // Fail here if the group has no map, before requesting anything else.
    changes.view()?;
    let mut members = Group::new(session, &arguments.group).discover().await?;
    let mut again = false;
    let (mut plugins, mut backlog) = (Vec::new(), Backlog::default());
    let (mut notes, mut delays) = (RangeNotes::default(), Delays::default());
    let rows = if out.format == Format::Json {
        usize::MAX
    } else {
        range_text::ROWS
    };
    loop {
        let known = members.view().members;
        // While the cluster is unreachable, the last answers stay.
        if !again || changes.age().is_zero() {
            backlog = Backlog::read(session, &arguments.group).await?;
            notes = RangeNotes::read(&map).await?;
            delays = Delays::read(session, &changes, &known).await?;
            if changes.read(|full| Some(full.map.as_ref()?.config.policy.is_some()))? {
                plugins = session.plugins().await?;
            }
        }
        let (view, ranges, awaited, copies) = changes.read(|full| {
            let view = MapView::with_partitions(full, full.partitions.iter())?;
            let awaited = awaited(full, .., &known, backlog.on_loss)?;
            let ranges = notes.ranges(full, 0..=u64::MAX, rows);
            Some((view, ranges, awaited, Copies::find(full, &known, &delays)?))
        })?;
        let choice = view.config.policy.as_ref();
        let plugin = choice.and_then(|choice| with_digest(&plugins, choice.digest));
        let drawing = Drawing {
            members: &known,
            policy: policy_name(&view.config, &plugins),
            version: plugin.and_then(PluginInfo::version),
            backlog: &backlog,
            age: changes.age(),
            view,
            ranges,
            awaited,
            copies,
        };
        drawing.show(arguments, shown.any, out)?;
        shown.any = true;
        if !again {
            suspended::warn_for_map(session, &arguments.group, &drawing.view).await;
        }
        if !arguments.watch || arguments.count.is_some_and(|count| shown.changes >= count) {
            return Ok(());
        }
        again = true;
        let drawn = Instant::now();
        loop {
            let changed = tokio::select! {
                changed = changes.changed() => { changed?; true }
                changed = members.changed() => { changed?; true }
                () = tokio::time::sleep(AGE_EVERY) => false,
            };
            shown.changes += u64::from(changed);
            if changed || changes.age() > Duration::ZERO {
                break;
            }
        }
        tokio::time::sleep_until(drawn + DRAW_EVERY).await;
    }
}

/// What a view does not show about the replicas.
#[derive(Serialize)]
struct Copies {
    #[serde(flatten)]
    report: ReplicaReport,
    outdated_copies: Vec<Succession>,
    /// Those of live members.
    drains: Vec<Drain>,
    #[serde(skip)]
    has_own_minimum: bool,
}

impl Copies {
    fn find(full: &FullMap, members: &[MemberInfo], delays: &Delays) -> Option<Self> {
        let draining = members
            .iter()
            .filter(|it| it.record.draining && it.record.incarnation.is_some());
        Some(Self {
            report: replicas::report(full, full.partitions.iter())?,
            outdated_copies: successions(full, full.partitions.iter(), delays)?,
            drains: draining
                .filter_map(|it| drain(full, &it.id, members, delays))
                .collect(),
            has_own_minimum: full.map.as_ref()?.data.min_replicas.is_some(),
        })
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = replica_text::notes(&self.report);
        notes.extend(replica_text::warnings(&self.outdated_copies));
        notes.extend(replica_text::orders(&self.outdated_copies));
        notes.extend(self.drains.iter().filter_map(replica_text::blocked));
        notes
    }
}

struct Drawing<'a> {
    copies: Copies,
    view: MapView,
    ranges: Ranges,
    awaited: Vec<AwaitedData>,
    members: &'a [MemberInfo],
    policy: String,
    version: Option<String>,
    backlog: &'a Backlog,
    age: Duration,
}

impl Drawing<'_> {
    fn show(&self, arguments: &Map, again: bool, out: Output) -> Result<(), Failure> {
        if let Some(file) = &arguments.svg {
            files::replace(file, &svg::draw(&self.picture(svg::COLUMNS, out)))?;
        }
        if out.format == Format::Json {
            return out.print("", &self.document());
        }
        let mut lines = terminal::draw(&self.picture(terminal::COLUMNS, out));
        lines.extend(range_text::below_map(
            &self.ranges,
            self.view.config.policy.is_some(),
        ));
        let is_cleared = arguments.watch && out.clear()?;
        if again && !is_cleared {
            lines.insert(0, String::new());
        }
        out.text(lines)
    }

    fn picture(&self, columns: usize, out: Output) -> Picture {
        let mut policy = match &self.version {
            Some(version) => format!("{}@{version}", self.policy),
            None => self.policy.clone(),
        };
        policy += &replica_text::settings(&self.copies.report, self.copies.has_own_minimum);
        if self.backlog.on_loss == OnLoss::Wait {
            policy += ", waits on loss";
        }
        let mut picture = Picture::lay_out(
            &self.view,
            self.members,
            (&self.awaited, self.copies.report.holds_data),
            &policy,
            if out.is_stale {
                Duration::MAX
            } else {
                self.age
            },
            columns,
        );
        picture.notes.extend(self.copies.notes());
        picture.notes.extend(self.backlog.notes(&self.view));
        picture
    }

    fn document(&self) -> impl Serialize {
        let members = self.view.members.iter().map(|member| {
            let known = self.members.iter().find(|known| known.id == member.id);
            let state = known.map(|known| known.record.state);
            ShownMember { member, state }
        });
        let map = ShownMap {
            view: &self.view,
            members: members.collect(),
            age_ms: u64::try_from(self.age.as_millis()).unwrap_or(u64::MAX),
            policy_name: &self.policy,
            policy_version: self.version.as_deref(),
            awaited: &self.awaited,
            copies: &self.copies,
            backlog: self.backlog,
            ranges: &self.ranges,
        };
        with_former_key(&map, "min_residence_ms", "residence_ms")
    }
}

#[derive(Serialize)]
struct ShownMap<'a> {
    #[serde(flatten)]
    view: &'a MapView,
    /// This replaces the members of the view, because a JSON value keeps the later of two keys.
    members: Vec<ShownMember<'a>>,
    age_ms: u64,
    policy_name: &'a str,
    policy_version: Option<&'a str>,
    awaited: &'a [AwaitedData],
    #[serde(flatten)]
    copies: &'a Copies,
    #[serde(flatten)]
    backlog: &'a Backlog,
    #[serde(flatten)]
    ranges: &'a Ranges,
}

#[derive(Serialize)]
struct ShownMember<'a> {
    #[serde(flatten)]
    member: &'a MapMember,
    state: Option<MemberState>,
}
