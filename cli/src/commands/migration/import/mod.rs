//! `folkmoot import`: copies the nodes of a ZooKeeper with their stats, or compares them.
//!
//! Each pass reads the whole source into a [`Tree`], from a running ZooKeeper ([`live`]) or from its
//! files. It then [`check`]s all nodes, and only then writes to the [`target`]. The [`writer`] changes
//! only what differs, and nothing that others have written, so a pass can be repeated at any time.

mod changes;
mod check;
mod connection;
mod excluded;
mod live;
mod pass;
mod paths;
mod returning;
mod scope;
mod source;
mod target;
mod tree;
mod verify;
mod writer;

use std::collections::BTreeSet;
use std::pin::{Pin, pin};

use folkmoot_client::{ClientConfig, Session, Watch, WatchOptions};
use folkmoot_core::import_plan::{Conflict, Fate, Plan};
use folkmoot_core::state::is_within;
use folkmoot_proto::client::ChangeKind;
use folkmoot_proto::import::Transfer;
use folkmoot_proto::{ErrorKind, split_last};
use folkmoot_zookeeper::saved::Kind;
use folkmoot_zookeeper::saved::export::excluded::arrival;
use futures_util::FutureExt as _;
use serde::Serialize;
use tokio::task::unconstrained;

use self::changes::Changes;
use self::check::{Checked, LeftOut, add_own_node, check};
use self::live::{Live, Marks};
use self::pass::Pass;
use self::paths::{OWN, shown};
use self::source::RETRY;
pub(crate) use self::source::{Import, Load};
pub(super) use self::target::transfer;
use self::target::{Growth, Target};
use self::tree::{Last, Tree};
use self::verify::Difference;
use self::writer::{Writer, is_race};
use super::findings::{Finding, Findings, is_refused};
use crate::args::Global;
use crate::connect::{self, interrupt};
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};

/// The number of times that a pass is planned and written, while others change its nodes.
const ROUNDS_MAX: u32 = 5;

#[derive(Serialize)]
struct Copied<'a> {
    #[serde(flatten)]
    last: Last,
    nodes: usize,
    ephemeral_nodes: usize,
    #[serde(flatten)]
    changes: Changes,
    findings: Vec<&'a Finding>,
}

#[derive(Serialize)]
struct Compared<'a> {
    #[serde(flatten)]
    last: Last,
    nodes: usize,
    differences: &'a [Difference],
    findings: Vec<&'a Finding>,
}

pub(crate) async fn run(
    global: &Global,
    session: &Session,
    options: &Import,
    out: Output,
) -> Result<(), Failure> {
    let parts = options.parts()?;
    parts.iter().try_for_each(|part| part.scope().check())?;
    let mut growth = Growth::new();
    if parts.len() > 1 && !options.load.dry_run && !options.verify {
        // No subtree is written unless all of them pass.
        for mut part in parts.iter().cloned() {
            (part.load.dry_run, part.is_quiet) = (true, true);
            run_part(global, session, &part, &mut growth, out).await?;
        }
    }
    let mut verdict = Ok(());
    for part in &parts {
        match run_part(global, session, part, &mut growth, out).await {
            Err(failure) if failure.code == Code::TreesDiffer => verdict = Err(failure),
            result => result?,
        }
    }
    verdict
}

async fn run_part(
    global: &Global,
    session: &Session,
    options: &Import,
    growth: &mut Growth,
    out: Output,
) -> Result<(), Failure> {
    // It is polled from the beginning, so that no signal is lost.
    let mut interrupted = pin!(interrupt());
    let mut copier = Copier {
        session,
        options,
        out,
        config: connect::config(global)?,
        copied: BTreeSet::new(),
        returning: BTreeSet::new(),
        writer: Writer::new(session, options.root()),
        earlier: Tree::default(),
        records_transfer: false,
        growth,
    };
    if options.follows() {
        copier.follow(interrupted.as_mut()).await?;
        interrupted.set(interrupt());
    }
    let mut live = None;
    let last_pass = async {
        target::check_level(session, options.verify).await?;
        let mut tree = options
            .read(&mut live, std::mem::take(&mut copier.earlier))
            .await?;
        let last = tree.last();
        if options.verify {
            return copier.verify(tree, last, out).await;
        }
        let marks = options.can_run(&tree).then(|| Marks::from(&tree));
        // Ephemeral nodes alone are only a warning. But if ZooKeeper can be running, their sessions can be alive,
        // and write after the import.
        if marks.is_some() && !tree.ephemeral.is_empty() {
            let count = format!("ephemeral nodes: {}", tree.ephemeral.len());
            tree.findings.push((Kind::StillRunning, count));
        }
        let (Pass { mut checked, .. }, changes) = copier.copy_all(tree, true).await?;
        if let Some(marks) = marks {
            let mut late = Findings::default();
            for path in options.changed(&mut live, &marks).await? {
                late.add(Kind::Changed, &path);
                checked.findings.add(Kind::Changed, &path);
            }
            copier.refuse_loss(&checked, &last)?;
            late.warn();
        }
        if options.is_quiet {
            return Ok(());
        }
        copier.record_transfer(&checked, true).await?;
        let document = Copied {
            changes,
            last,
            nodes: checked.count(),
            ephemeral_nodes: checked.findings.count(Kind::Ephemeral),
            findings: checked.findings.list(),
        };
        let verb = if options.load.dry_run {
            "would copy"
        } else {
            "copied"
        };
        let mut lines = document.changes.preview();
        lines.push(format!(
            "{verb} {} nodes from {}",
            document.nodes,
            options.source()
        ));
        lines.extend(document.last.text.lines().map(str::to_owned));
        out.print_lines(lines, &document)
    };
    let result = tokio::select! {
        biased;
        () = interrupted => return Err(Failure::interrupted()),
        result = last_pass => result,
    };
    if let Some(live) = live {
        live.close().await;
    }
    result
}

/// The state of an import.
struct Copier<'a> {
    session: &'a Session,
    options: &'a Import,
    out: Output,
    config: ClientConfig,
    writer: Writer<'a>,
    /// The nodes that were copied while following. They are deleted with their originals.
    copied: BTreeSet<String>,
    /// The closed nodes, which belong to the source.
    returning: BTreeSet<String>,
    /// The source at the beginning of following, so that later passes read only its changes.
    earlier: Tree,
    records_transfer: bool,
    /// In a dry run, it includes the earlier subtrees, which the cluster does not count yet.
    growth: &'a mut Growth,
}

impl Copier<'_> {
    async fn examine(&self, mut tree: Tree) -> Result<Pass, Failure> {
        let target = Target::read(self.session, &self.options.root()).await?;
        let mut existing = tree.ancestors.clone();
        tree.ancestors = scope::missing_ancestors(self.session, tree.ancestors).await?;
        existing.truncate(existing.len() - tree.ancestors.len());
        let mut left_out = LeftOut::default();
        let mut checked = check(tree, &target, &mut left_out)?;
        if self.options.from_zookeeper.is_some() {
            checked.findings.add_for_all(Kind::HiddenLife);
        }
        for parent in &existing {
            if target::is_wider(self.session, parent).await? {
                checked.findings.add(Kind::OpenAncestor, &parent.path);
            }
        }
        Ok(Pass {
            scope: self.options.scope(),
            checked,
            left_out,
            target,
        })
    }

    async fn verify(&self, tree: Tree, last: Last, out: Output) -> Result<(), Failure> {
        let mut pass = self.examine(tree).await?;
        let here = self
            .writer
            .discounted(&mut pass.checked, &pass.target)
            .await?;
        let surplus = Vec::from_iter(pass.extra().filter(|it| pass.is_surplus(it)).cloned());
        let mut differences = verify::compare(
            self.session,
            &mut pass.checked,
            here,
            &pass.left_out,
            &surplus,
        )
        .await?;
        let findings = pass.checked.findings.list();
        for Finding { kind, paths, .. } in &findings {
            if is_refused(*kind, self.options.accept_loss.as_deref()) {
                let message = match kind.leaves_out() {
                    true => format!("cannot be compared: {}", kind.message()),
                    false => format!("needs --accept-loss={}: {}", kind.name(), kind.message()),
                };
                if paths.is_empty() {
                    differences.push(Difference::in_whole_node("/", &message));
                }
                differences.extend(
                    paths
                        .iter()
                        .map(|path| Difference::in_whole_node(path, &message)),
                );
            }
        }
        differences.sort_by(|a, b| a.path.cmp(&b.path));
        pass.checked.findings.warn();
        let (nodes, count) = (pass.checked.count(), differences.len());
        let line = |one: &Difference| format!("{}: {} {}", one.path, one.field, one.message);
        let from = self.options.source();
        let summary = format!("compared {nodes} nodes with {from}: {count} differences");
        let summary = [last.text.clone(), summary];
        let document = Compared {
            last,
            nodes,
            differences: &differences,
            findings,
        };
        out.print_lines(differences.iter().map(line).chain(summary), &document)?;
        match count {
            0 => Ok(()),
            // The report has the details.
            _ => Err(Code::TreesDiffer.because("")),
        }
    }

    /// Copies the whole source. Only the last pass deletes nodes that were never copied.
    async fn copy_all(
        &mut self,
        mut tree: Tree,
        is_last: bool,
    ) -> Result<(Pass, Changes), Failure> {
        tree.has_changed &= is_last;
        let last = tree.last();
        let (markers, doubt) = (std::mem::take(&mut tree.markers), tree.doubt);
        let mut pass = self.examine(tree).await?;
        let (closed, lacks_export) = returning::closed(self.session, &pass, &markers).await?;
        if let Some((kind, text)) = doubt.filter(|_| !closed.is_empty()) {
            pass.checked.findings.add_detail(kind, text.to_owned());
        }
        self.returning = closed;
        if lacks_export && !self.options.load.overwrite {
            let failure = Code::from(ErrorKind::ImportConflicts).because(returning::NOT_INSTALLED);
            let findings = &pass.checked.findings;
            return Err(findings.refusal(failure.and(&last.text), &last, self.out));
        }
        let surplus = Vec::from_iter(pass.extra().filter(|it| pass.can_delete(it)).cloned());
        let (checked, target) = (&mut pass.checked, &pass.target);
        add_own_node(checked, target);
        for path in &surplus {
            if self.fate(path, is_last) == Fate::Kept {
                checked.findings.add(Kind::OnlyHere, path);
            }
        }
        if !self.options.load.dry_run {
            self.growth.clear();
        }
        for node in checked.ancestors.iter().chain(&checked.nodes) {
            self.growth.insert(node.path.clone(), target.growth(node));
        }
        if target::lacks_room(self.config.clone(), self.growth).await {
            checked.findings.add_for_all(Kind::Memory);
        }
        self.records_transfer =
            target::check_rights(self.session, &self.options.root(), &checked.ancestors).await?;
        let left = excluded::records(self.session, &pass, self.records_transfer).await?;
        // The estimate ignores what an import frees, so the leader decides in a real run.
        if self.options.load.dry_run {
            target::check_quotas(self.session, self.growth).await?;
        }
        self.refuse_loss(&pass.checked, &last)?;
        // The command can fail or be killed at any time. But only its end may open a closed subtree.
        let excludes =
            !pass.scope.excluded.is_empty() && self.returning.is_empty() && !lacks_export;
        let changes = self
            .write_all(&mut pass, &last, is_last, &left, excludes)
            .await?;
        if excludes {
            self.record_transfer(&pass.checked, true).await?;
        }
        if !self.options.is_quiet {
            pass.checked.findings.warn();
            changes.warn();
        }
        if !is_last {
            let copied = pass.checked.nodes.iter().map(|node| node.path.clone());
            let mut removed = std::mem::replace(&mut self.copied, copied.collect());
            removed.retain(|path| !self.copied.contains(path));
            self.writer.confirm(&pass.checked, &removed);
        }
        Ok((pass, changes))
    }

    /// Hashes let an export replace the originals, so they wait until the copy `is_written`.
    async fn record_transfer(&self, checked: &Checked, is_written: bool) -> Result<(), Failure> {
        if self.records_transfer && !self.options.load.dry_run && !checked.nodes.is_empty() {
            let scope = self.options.scope();
            let nodes = if is_written {
                checked.nodes.as_slice()
            } else {
                &[]
            };
            let call = arrival(&scope.from, &scope.to, &scope.excluded, nodes);
            transfer(self.session, call).await?;
        }
        Ok(())
    }

    fn refuse_loss(&self, Checked { findings, .. }: &Checked, last: &Last) -> Result<(), Failure> {
        match findings.loss("import", self.options.accept_loss.as_deref()) {
            Some(failure) => Err(findings.refusal(failure.and(&last.text), last, self.out)),
            None => Ok(()),
        }
    }

    fn fate(&self, surplus: &str, is_last: bool) -> Fate {
        let is_owned = self.copied.contains(surplus) || self.returning.contains(surplus);
        match (self.options.delete && is_last) || is_owned {
            true => Fate::Deleted,
            false if self.options.delete => Fate::DeletedLater,
            false => Fate::Kept,
        }
    }

    /// Returns the changes of a plan, unless it has losses or conflicts that the options do not accept.
    fn accept(&self, plan: &Plan, checked: &mut Checked, last: &Last) -> Result<Changes, Failure> {
        if !plan.lost_lives.is_empty() && checked.findings.count(Kind::LostLife) == 0 {
            for path in &plan.lost_lives {
                checked.findings.add(Kind::LostLife, path);
            }
            self.refuse_loss(checked, last)?;
        }
        let changes = Changes::new(plan, checked, self.options.load.dry_run);
        if !self.options.load.overwrite {
            changes.refuse(checked, last, self.out)?;
        }
        Ok(changes)
    }

    async fn write_all(
        &mut self,
        pass: &mut Pass,
        last: &Last,
        is_last: bool,
        left: &[Transfer],
        excludes: bool,
    ) -> Result<Changes, Failure> {
        for _ in 0..ROUNDS_MAX {
            let extra = pass.extra().map(|path| match pass.can_delete(path) {
                true => (path.clone(), self.fate(path, is_last)),
                false => (path.clone(), Fate::Kept),
            });
            let (extra, target) = (Vec::from_iter(extra), &pass.target);
            let mut plan = self.writer.plan(&pass.checked, target, extra, true).await?;
            // An interrupted return can have copied a later state with the same marker.
            plan.conflicts
                .retain(|path, it| *it == Conflict::Newer || !self.returning.contains(path));
            let outdated = plan.outdated.iter().rev().filter(|it| pass.can_delete(it));
            let outdated = Vec::from_iter(outdated.map(|path| shown(path).to_owned()));
            let checked = &mut pass.checked;
            let changes = self.accept(&plan, checked, last)?;
            if !outdated.is_empty() {
                checked.findings.add_for_all(Kind::DeletedThere).paths = outdated;
                self.refuse_loss(checked, last)?;
            }
            if self.options.load.dry_run || checked.nodes.is_empty() {
                return Ok(changes);
            }
            if target.zxid <= checked.floor {
                // A client's write before the jump would look imported, so another check follows it.
                self.writer.advance(checked.floor).await?;
            } else {
                for call in left {
                    transfer(self.session, call.clone()).await?;
                }
                if excludes {
                    self.record_transfer(checked, false).await?;
                }
                match self.writer.write(checked, &plan).await {
                    Err(failure) if is_race(&failure) => note(format!("{failure}: checking again")),
                    written => return written.map(|()| changes),
                }
            }
            pass.target = Target::read(self.session, &self.options.root()).await?;
            let ancestors = std::mem::take(&mut pass.checked.ancestors);
            pass.checked.ancestors = scope::missing_ancestors(self.session, ancestors).await?;
        }
        let text = "clients keep changing the nodes of the copy: stop them, and repeat the command";
        Err(Code::from(ErrorKind::ImportConflicts).because(text))
    }

    /// Copies all nodes, and then each change, until an interrupt.
    async fn follow(
        &mut self,
        mut interrupted: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<(), Failure> {
        let mut has_copied = false;
        let following = async {
            target::check_level(self.session, false).await?;
            let mut live = self.options.connect().await?;
            loop {
                let Err(failure) = self.follow_connection(&mut live, &mut has_copied).await;
                // After a race, the next pass shows whether it is a conflict.
                if failure.code != Code::ZookeeperDisconnected && !is_race(&failure) {
                    return Err::<(), _>(failure);
                }
                note(format!("{failure}: connecting again"));
                live = loop {
                    tokio::time::sleep(RETRY).await;
                    if let Ok(live) = self.options.connect().await {
                        break live;
                    }
                };
            }
        };
        tokio::select! {
            biased;
            () = interrupted.as_mut() => {}
            failed = following => return failed,
        }
        has_copied.then_some(()).ok_or_else(Failure::interrupted)
    }

    async fn follow_connection(
        &mut self,
        live: &mut Live,
        has_copied: &mut bool,
    ) -> Result<std::convert::Infallible, Failure> {
        // Changes during the copy are events, too.
        live.watch().await?;
        self.earlier = live.read_all(std::mem::take(&mut self.earlier)).await?;
        let Pass {
            checked,
            mut left_out,
            target,
            ..
        } = self.copy_all(self.earlier.clone(), false).await?.0;
        let nodes = checked.count();
        drop(checked);
        let mut watch = self.watch_copy().await?;
        *has_copied = true;
        note(format!(
            "copied {nodes} nodes: following changes until Ctrl-C"
        ));
        loop {
            let mut paths = BTreeSet::from_iter(live.changes().await?);
            // A conflict at any node shows that the application has moved.
            if let Some(events) = &mut watch {
                match self.set_since(events).await? {
                    Some(set) => paths.extend(set),
                    None => {
                        watch = self.watch_copy().await?;
                        paths.extend(
                            self.copied
                                .iter()
                                .filter(|path| !is_within(path, OWN))
                                .cloned(),
                        );
                    }
                }
            }
            let mut tree = live.read_some(&Vec::from_iter(paths)).await?;
            tree.see(self.earlier.zxid);
            self.copy_changes(tree, &target, &mut left_out).await?;
        }
    }

    /// Watches for writes to the copy, unless the options accept conflicts.
    async fn watch_copy(&self) -> Result<Option<Watch>, Failure> {
        if self.options.load.overwrite {
            return Ok(None);
        }
        let all = WatchOptions::recursive(&self.options.root());
        Ok(Some(self.session.watch(all).await?))
    }

    /// Returns the copies whose values anybody has set since the last call, or `None` if events are lost.
    async fn set_since(&self, watch: &mut Watch) -> Result<Option<Vec<String>>, Failure> {
        self.session.sync().await?;
        let mut paths = Vec::new();
        while let Some(event) = unconstrained(watch.next()).now_or_never() {
            let Some(Ok(transaction)) = event else {
                return Ok(None);
            };
            let set = transaction
                .changes
                .into_iter()
                .filter(|it| it.kind == ChangeKind::Set);
            paths.extend(set.map(|it| it.path));
        }
        paths.retain(|path| self.copied.contains(path) && !is_within(path, OWN));
        Ok(Some(paths))
    }

    async fn copy_changes(
        &mut self,
        tree: Tree,
        target: &Target,
        left_out: &mut LeftOut,
    ) -> Result<(), Failure> {
        let mut removed = BTreeSet::new();
        for path in tree.gone.iter().chain(&tree.ephemeral) {
            let below = self.copied.range(format!("{path}/")..format!("{path}0"));
            removed.extend(below.chain(self.copied.get(path)).cloned());
            left_out.remove(path);
        }
        for node in &tree.nodes {
            left_out.remove(&node.path);
        }
        let mut last = tree.last();
        // A few nodes do not show the end of the source's history.
        "the command has stopped following changes".clone_into(&mut last.text);
        let mut checked = check(tree, target, left_out)?;
        // The last pass fails if the cause still exists then.
        checked.findings.warn_of_loss();
        checked.nodes.retain(|node| {
            // A parent that was created after it was read has an event of its own, as has the node.
            let has_parent = |parent| self.copied.contains(parent) && !removed.contains(parent);
            let parent = split_last(&node.path).map_or("/", |(parent, _)| parent);
            let is_kept = node.path == self.options.root() || has_parent(parent);
            if is_kept {
                self.copied.insert(node.path.clone());
            }
            is_kept
        });
        let extra = removed.iter().map(|path| (path.clone(), Fate::Deleted));
        let plan = self
            .writer
            .plan(&checked, target, extra.collect(), false)
            .await?;
        self.accept(&plan, &mut checked, &last)?.warn();
        if target.zxid <= checked.floor {
            self.writer.advance(checked.floor).await?;
        }
        self.writer.write(&checked, &plan).await?;
        self.writer.confirm(&checked, &removed);
        for path in &removed {
            self.copied.remove(path);
        }
        Ok(())
    }
}
