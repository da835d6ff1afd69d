//! Ways to exceed the limits of a call, which the hostile plugins in `examples` share, and a recipe
//! that the simulator runs too.

pub mod gate;

use std::hint::black_box;

/// Runs many small steps, which the fuel limit ends.
pub fn spin() -> ! {
    let mut steps = 0_u64;
    loop {
        steps = black_box(steps.wrapping_add(1));
    }
}

/// Reserves memory without writing to it. On a slow machine, writing would exceed the time limit
/// first.
pub fn allocate() -> ! {
    let mut all = Vec::new();
    loop {
        all.push(black_box(Vec::<u8>::with_capacity(1024 * 1024)));
    }
}

/// Exceeds the limit of the stack.
#[must_use]
pub fn overflow_stack() -> u64 {
    recurse(1)
}

fn recurse(depth: u64) -> u64 {
    if depth == u64::MAX {
        return depth;
    }
    let frame = black_box([depth; 32]);
    let below = recurse(depth + 1);
    frame
        .iter()
        .fold(below, |sum, value| sum.wrapping_add(*value))
}
