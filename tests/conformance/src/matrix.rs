//! Chooses the clients and transports with which each case runs.

use folkmoot_e2e::proxy::Transport;

use crate::cases::{CASES, Case, Mark};
use crate::clients::Api;

/// One case with one client.
#[derive(Clone, Copy, Debug)]
pub struct Cell {
    pub case: &'static Case,
    pub api: Api,
    pub transport: Transport,
}

/// Returns each case with each client, over both of its transports.
#[must_use]
pub fn all() -> Vec<Cell> {
    choose(|_, _| true)
}

/// Returns the cells for `cargo xtask test --all`, in which a client runs a case at most once.
#[must_use]
pub fn sample() -> Vec<Cell> {
    choose(
        |number,
         Cell {
             case,
             api,
             transport,
         }| {
            // The Python APIs share most of their code, so they take turns.
            let has_turn = |turn| case.has(Mark::BothPythons) || number % 2 == turn;
            let (runs, is_direct) = match api {
                Api::Rust => (true, number.is_multiple_of(2)),
                Api::Asyncio => (has_turn(0), number % 4 >= 2),
                Api::Blocking => (has_turn(1), number % 4 < 2),
                Api::Go | Api::Java | Api::TypeScript => (true, !case.has(Mark::Balanced)),
            };
            runs && !case.has(Mark::Large) && is_direct == (transport == Transport::Direct)
        },
    )
}

fn choose(is_chosen: impl Fn(usize, Cell) -> bool) -> Vec<Cell> {
    let mut cells = Vec::new();
    for (number, case) in CASES.iter().enumerate() {
        for api in Api::ALL {
            let both = api.transports().map(|transport| Cell {
                case,
                api,
                transport,
            });
            cells.extend(both.into_iter().filter(|cell| is_chosen(number, *cell)));
        }
    }
    cells
}
