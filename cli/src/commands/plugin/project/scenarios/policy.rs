//! Scenarios of policies: the lines describe a group, for which the policy plans or judges.

use std::rc::Rc;
use std::str::SplitWhitespace;
use std::sync::Arc;

use folkmoot_core::policy::{Cells, PolicyWorld, Table};
use folkmoot_host::Components;
use folkmoot_sdk::detector::{Assessment, Subject, Verdict};
use folkmoot_sdk::rebalancer::prelude::{Input, Plan, Rejection};
use folkmoot_test_kernel::TestCluster;
use folkmoot_test_kernel::tables::from_sdk;
use folkmoot_trials::rebalancing::component as planner;
use serde_json::{Map, Value};

use super::changes::{Plugin, Refused, Replaceable, bad_configuration};
use super::{Stage, facts, first_word, placement};
use crate::components::policy::Policy;

/// The number of plans in which a policy that moves a little at a time must reach its target.
const ROUNDS_MAX: usize = 1_000;

fn configured(world: PolicyWorld, plugin: &Plugin, configuration: &str) -> Result<Policy, Refused> {
    let examined = &plugin.examined;
    let mut policy = Policy::new(world, &examined.component.bytes, &examined.components);
    policy.configure(configuration).map_err(bad_configuration)?;
    Ok(policy)
}

/// A rebalancer and a partition map.
pub(super) struct Plans {
    policy: Policy,
    cluster: TestCluster,
}

impl Plans {
    pub(super) fn start(component: &[u8], components: &Arc<Components>) -> Self {
        Self {
            policy: Policy::new(PolicyWorld::Rebalancer, component, components),
            cluster: TestCluster::new(0, 0),
        }
    }

    /// Lets the policy plan, and carries out the plan.
    fn plan(&mut self) -> Result<(), String> {
        let policy = planner(|tables| self.policy.ask(Some(tables)));
        self.cluster = gradually(self.cluster.clone(), policy)?;
        Ok(())
    }
}

impl Replaceable for Plans {
    fn replace(&mut self, plugin: &Rc<Plugin>, configuration: &str) -> Result<(), Refused> {
        self.policy = configured(PolicyWorld::Rebalancer, plugin, configuration)?;
        Ok(())
    }
}

impl Stage for Plans {
    fn act(&mut self, _session: &str, line: &str) -> Result<(), String> {
        let mut words = line.split_whitespace();
        let action = words.next().unwrap_or_default();
        let cluster = self.cluster.clone();
        if action == "partitions" {
            let partitions = number(&mut words)?.ok_or("the number of partitions is missing")?;
            let replicas = number(&mut words)?.unwrap_or(1);
            self.cluster = TestCluster::vacant(0, partitions as usize).replicas(replicas);
            return Ok(());
        }
        if action == "label" {
            self.cluster = placement::label(cluster, first_word(line).1)?;
            return Ok(());
        }
        if let Some(changed) = facts::act(&cluster, action, &Vec::from_iter(words.clone())) {
            self.cluster = changed?;
            return Ok(());
        }
        let mut name = || words.next().ok_or("the name of a member is missing");
        if action == "join" {
            let name = name()?;
            self.cluster = cluster.join(name, words.next().unwrap_or_default());
            return Ok(());
        }
        let change = match action {
            "lose" => TestCluster::lose,
            "away" => TestCluster::away,
            "back" => TestCluster::back,
            "drain" => TestCluster::drain,
            "cordon" => TestCluster::cordon,
            _ => {
                return Err(format!(
                    "unknown action {action}: use partitions, join, label, lose, away, back, \
                     drain, cordon, meta, name, ranges, key, load, fail, wait or configure"
                ));
            }
        };
        let name = name()?;
        if !cluster.counts().contains_key(name) {
            return Err(format!("there is no member {name}"));
        }
        self.cluster = change(cluster, name);
        Ok(())
    }

    /// Compares the number of replicas of each member, or the places of partitions, after the policy has planned.
    fn check(&mut self, _session: &str, expected: &str) -> Result<(), String> {
        self.plan()?;
        let counts = Value::from_iter(self.cluster.counts());
        if !expected.starts_with('{') {
            placement::check(&self.cluster, expected)?;
        } else if serde_json::from_str::<Value>(expected).ok().as_ref() != Some(&counts) {
            return Err(format!("expected {expected}, not {counts}"));
        }
        let policy = planner(|tables| self.policy.ask(Some(tables)));
        self.cluster = settled(self.cluster.clone(), policy)?;
        Ok(())
    }
}

/// Lets a policy plan, and again for as long as it splits, merges, or moves something and returns `again`.
fn gradually(
    mut cluster: TestCluster,
    mut policy: impl FnMut(&Input) -> Result<Plan, Rejection>,
) -> Result<TestCluster, String> {
    for _ in 0..ROUNDS_MAX {
        cluster = cluster.try_check(&mut policy)?;
        match cluster.plan().again_ms {
            Some(millis) if !cluster.plan().is_empty() => cluster = cluster.advance_millis(millis),
            _ if cluster.plan().splits().len() + cluster.plan().merges().len() > 0 => {}
            _ => return Ok(cluster),
        }
    }
    Err(format!(
        "the policy does not settle: it still changes partitions after {ROUNDS_MAX} plans"
    ))
}

/// Lets a policy plan again after its plan was carried out. Fails if it still moves something.
fn settled(
    cluster: TestCluster,
    mut policy: impl FnMut(&Input) -> Result<Plan, Rejection>,
) -> Result<TestCluster, String> {
    let cluster = cluster.try_check(&mut policy)?;
    let moves = cluster.moves();
    // New replicas can become owners in the first of these plans, because they are ready then.
    let cluster = cluster.try_check(policy)?;
    match moves + cluster.moves() + cluster.owner_moves() {
        0 => Ok(cluster),
        moves => Err(format!(
            "the policy does not settle: it plans {moves} moves after its plan was carried out"
        )),
    }
}

fn number(words: &mut SplitWhitespace<'_>) -> Result<Option<u32>, String> {
    let parse = |word: &str| {
        let number = word.parse();
        number.map_err(|error| format!("{word} is not a number: {error}"))
    };
    words.next().map(parse).transpose()
}

/// A failure detector and one session.
pub(super) struct Verdicts {
    policy: Policy,
    subject: Subject,
    tables: Vec<Table>,
}

impl Verdicts {
    pub(super) fn start(component: &[u8], components: &Arc<Components>) -> Self {
        let subject = Subject {
            key: 1,
            touch: 2,
            timeout_ms: 10_000,
            ceiling_ms: 30_000,
            ..Subject::default()
        };
        Self {
            policy: Policy::new(PolicyWorld::FailureDetector, component, components),
            subject,
            tables: Vec::new(),
        }
    }
}

impl Replaceable for Verdicts {
    fn replace(&mut self, plugin: &Rc<Plugin>, configuration: &str) -> Result<(), Refused> {
        self.policy = configured(PolicyWorld::FailureDetector, plugin, configuration)?;
        Ok(())
    }
}

impl Stage for Verdicts {
    /// Describes the session with a JSON object of columns. Others have a neutral value.
    fn act(&mut self, _session: &str, line: &str) -> Result<(), String> {
        let assessment = Assessment {
            subjects: vec![self.subject.clone()],
            ..Assessment::default()
        };
        self.tables = assessment.to_tables().into_iter().map(from_sdk).collect();
        let mut given = object(line)?;
        let subjects = self
            .tables
            .iter_mut()
            .filter(|table| table.name == "subjects");
        for column in subjects.flat_map(|table| &mut table.columns) {
            let Some(value) = given.remove(&column.name) else {
                continue;
            };
            column.data = cells(&column.data, &value)
                .ok_or_else(|| format!("{value} is not a value of {}", column.name))?;
        }
        match given.keys().next() {
            Some(unknown) => Err(format!("there is no column subjects.{unknown}")),
            None => Ok(()),
        }
    }

    /// Compares the given columns of the verdict.
    fn check(&mut self, _session: &str, expected: &str) -> Result<(), String> {
        let answer = self.policy.ask(Some(self.tables.clone()));
        let mut answer = answer.map_err(|failure| failure.to_string())?.into_iter();
        let none = || from_sdk(Verdict::to_table(vec![self.subject.verdict()]));
        let verdicts = answer.find(|table| table.name == "verdicts" && table.rows > 0);
        let verdicts = verdicts.unwrap_or_else(none);
        let cell = |name: &str| {
            let mut columns = verdicts.columns.iter();
            let column = columns.find(|column| column.name == name)?;
            first(&column.data)
        };
        let ids = [self.subject.key, self.subject.touch].map(|id| Some(id.into()));
        if [cell("key"), cell("touch")] != ids {
            return Err("the verdict must have the key and the touch of its subject".to_owned());
        }
        for (name, expected) in object(expected)? {
            let actual = cell(&name);
            if actual.as_ref() != Some(&expected) {
                let actual = actual.unwrap_or_default();
                return Err(format!("expected {name} {expected}, not {actual}"));
            }
        }
        Ok(())
    }
}

fn object(text: &str) -> Result<Map<String, Value>, String> {
    serde_json::from_str(text).map_err(|error| format!("{text} is not a JSON object: {error}"))
}

/// Returns a column with this value, of the same type as another column.
fn cells(like: &Cells, value: &Value) -> Option<Cells> {
    Some(match like {
        Cells::U32s(_) => Cells::U32s(vec![u32::try_from(value.as_u64()?).ok()?]),
        Cells::U64s(_) => Cells::U64s(vec![value.as_u64()?]),
        Cells::F64s(_) => Cells::F64s(vec![value.as_f64()?]),
        Cells::Strings(_) => Cells::Strings(vec![value.as_str()?.to_owned()]),
        Cells::Other(_) => return None,
    })
}

/// Returns the first cell of a column.
fn first(column: &Cells) -> Option<Value> {
    match column {
        Cells::U32s(cells) => cells.first().copied().map(Value::from),
        Cells::U64s(cells) => cells.first().copied().map(Value::from),
        Cells::F64s(cells) => cells.first().copied().map(Value::from),
        Cells::Strings(cells) => cells.first().cloned().map(Value::from),
        Cells::Other(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_sdk::rebalancer::prelude::{Draft, MemberRow};

    use super::*;

    #[test]
    fn a_policy_that_keeps_changing_owners_does_not_settle() {
        let keep = |input: &Input| Ok(Draft::keep(input).into_plan("kept"));
        let change = |input: &Input| {
            let mut plan = Plan::new();
            for partition in input.partitions() {
                let members = partition
                    .replicas
                    .iter()
                    .rev()
                    .map(|replica| replica.member);
                plan.assign(partition.row, &members.collect::<Vec<_>>(), 0, "changed");
            }
            Ok(plan)
        };
        let cluster = || {
            let cluster = TestCluster::new(2, 1).replicas(2);
            cluster.try_check(|input| {
                let members: Vec<_> = input.members().rows().collect();
                let mut plan = Plan::new();
                for partition in input.partitions() {
                    plan.assign(partition.row, &members, 0, "placed");
                }
                Ok(plan)
            })
        };
        assert!(cluster().and_then(|cluster| settled(cluster, keep)).is_ok());
        let changed = cluster().and_then(|cluster| settled(cluster, change));
        assert!(changed.is_err_and(|reason| reason.contains("it plans 1 moves")));
    }

    #[test]
    fn a_policy_plans_again_while_it_moves_and_asks_for_that() {
        // Each plan moves one partition of these members to the other member.
        let run = |givers: &[MemberRow], again_ms: Option<u64>| {
            gradually(TestCluster::new(2, 6), |input| {
                let mut plan = Plan::new();
                let mut owned = input.partitions().map(|it| (it.row, it.owner().unwrap()));
                if let Some((row, owner)) = owned.find(|(_, owner)| givers.contains(owner)) {
                    plan.assign(row, &[MemberRow(1 - owner.0)], 0, "moved");
                }
                plan.again_ms = again_ms;
                Ok(plan)
            })
        };
        let (a, b) = (MemberRow(0), MemberRow(1));
        assert_eq!(run(&[a], None).unwrap().counts()["a"], 2);
        let emptied = run(&[a], Some(2_000)).unwrap();
        assert_eq!((emptied.counts()["a"], emptied.request.now_ms), (0, 6_000));
        let reason = run(&[a, b], Some(2_000)).unwrap_err();
        assert!(reason.contains("after 1000 plans"), "{reason}");
    }
}
