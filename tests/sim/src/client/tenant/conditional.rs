//! A tenant's puts, and its transactions that compare, branch and read.

use folkmoot_proto::Zxid;
use folkmoot_proto::client::{Comparison, NewTtl, Put, Relation, Step, Test, Txn};
use folkmoot_proto::limits::LIMITS;

use super::nodes;
use crate::dice::Dice;
use crate::oracle::Oracle;
use crate::reach::Kind;
use crate::reach::operations::{NewTtlKind, StepKind, TestKind};

pub(super) fn put(dice: &mut Dice) -> Put {
    let path = match dice.chance(20) {
        true => LIMITS.to_owned(),
        false => nodes::path(dice),
    };
    let ttl = match NewTtlKind::draw(dice) {
        NewTtlKind::Keep => NewTtl::Keep,
        NewTtlKind::Remove => NewTtl::Remove,
        // It is refused only after the parents have been created.
        NewTtlKind::Millis if dice.chance(100) => NewTtl::Millis(0),
        NewTtlKind::Millis => NewTtl::Millis(nodes::ttl_ms(dice)),
    };
    Put {
        path,
        data: nodes::value(dice),
        parents: dice.chance(600),
        ttl,
    }
}

pub(super) fn txn(dice: &mut Dice, oracle: &Oracle) -> Txn {
    let comparisons = (0..dice.below(4)).map(|_| comparison(dice, oracle));
    Txn {
        comparisons: comparisons.collect(),
        then: steps(dice),
        otherwise: steps(dice),
    }
}

/// Returns a comparison with the node's present property or a neighbour of it, where relations differ.
fn comparison(dice: &mut Dice, oracle: &Oracle) -> Comparison {
    let path = nodes::path(dice);
    let node = oracle.tree.now(&path).cloned().unwrap_or_default();
    let relation = dice.one_of(&[
        Relation::Equal,
        Relation::Equal,
        Relation::NotEqual,
        Relation::Less,
        Relation::Greater,
    ]);
    let shift = dice.one_of(&[-1, 0, 0, 1]);
    let near = |number: u64| number.saturating_add_signed(shift);
    let test = match TestKind::draw(dice) {
        TestKind::Exists => Test::Exists(dice.chance(500)),
        TestKind::Version => Test::Version(relation, near(node.version)),
        TestKind::Czxid => Test::Czxid(relation, Zxid(near(node.czxid.0))),
        TestKind::Mzxid => Test::Mzxid(relation, Zxid(near(node.mzxid.0))),
        TestKind::Value if shift == 0 => Test::Value(relation, node.data),
        TestKind::Value => Test::Value(relation, nodes::value(dice)),
    };
    Comparison { path, test }
}

fn steps(dice: &mut Dice) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for _ in 0..dice.below(5) {
        let earlier = steps.last().map(Step::path);
        // The model has few of the kernel's nodes.
        let earlier = earlier.filter(|path| *path != LIMITS && dice.chance(600));
        let step = match StepKind::draw(dice) {
            StepKind::Tree => Step::Tree(nodes::tree(dice)),
            StepKind::Put => Step::Put(put(dice)),
            StepKind::Get => Step::Get {
                path: earlier.map_or_else(|| nodes::path(dice), str::to_owned),
            },
        };
        steps.push(step);
    }
    steps
}
