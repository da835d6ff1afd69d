//! The operations of clients on registers, with the times of each request and its reply.

use crate::invariants::linearizable;
use crate::time::Moment;
use crate::violation::Violation;

/// An access to a register, or to a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// Wrote a value. Every value is written only once.
    Write(u64),
    /// Read a value, or 0 if there was none.
    Read(u64),
    /// Replaced one value by another in one step: a compare-and-set, or an addition. If its outcome
    /// is unknown, the history must have a read of `from`.
    Swap { from: u64, to: u64 },
    /// Took a free lock, with a fencing token above all earlier ones.
    Acquire(u64),
    /// Stopped relying on the lock with this token.
    Release(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    pub act: Act,
    pub asked: Moment,
    /// None while the outcome is unknown.
    pub answered: Option<Moment>,
}

#[derive(Debug)]
pub struct History {
    pub registers: Vec<Vec<Operation>>,
}

impl History {
    pub fn new(registers: usize) -> Self {
        Self {
            registers: vec![Vec::new(); registers],
        }
    }

    /// Records the beginning of an operation, and returns its position for `done` and `answered`.
    pub fn asked(&mut self, register: usize, act: Act, now: Moment) -> usize {
        self.registers[register].push(Operation {
            act,
            asked: now,
            answered: None,
        });
        self.registers[register].len() - 1
    }

    /// Records that an operation has succeeded.
    pub fn done(&mut self, register: usize, operation: usize, now: Moment) {
        self.registers[register][operation].answered = Some(now);
    }

    /// Records the outcome of an operation.
    pub fn answered(&mut self, register: usize, operation: usize, act: Act, now: Moment) {
        let operation = &mut self.registers[register][operation];
        operation.act = act;
        operation.answered = Some(now);
    }

    /// Checks that the operations on each register are linearizable.
    pub fn check(&self) -> Result<(), Violation> {
        for (register, operations) in self.registers.iter().enumerate() {
            linearizable::check(register, operations)?;
        }
        Ok(())
    }
}
