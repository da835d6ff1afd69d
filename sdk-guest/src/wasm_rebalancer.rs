//! The component's side of the world `rebalancer`.

use core::cell::RefCell;
use core::marker::PhantomData;

use bindings::exports::folkmoot::plugin::planner;
use bindings::folkmoot::plugin::tables;

use crate::rebalancer::{Input, Rebalancer};
use crate::rejection::Rejection;
use crate::table::{Column, Data, Table};
use crate::wasm::bindings::folkmoot::plugin::types;
use crate::wasm::log_panics;

/// The bindings that wit-bindgen generates from the WIT. Not part of the SDK's public interface.
#[allow(
    missing_docs,
    unsafe_code,
    unreachable_pub,
    clippy::all,
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "generated: lifts and lowers values across the boundary"
)]
pub mod bindings {
    wit_bindgen::generate!({
        path: "wit",
        world: "rebalancer",
        // The worlds share one copy of their common interfaces.
        with: {
            "folkmoot:plugin/types@0.1.0": crate::wasm::bindings::folkmoot::plugin::types,
            "folkmoot:plugin/log@0.1.0": crate::wasm::bindings::folkmoot::plugin::log,
        },
        pub_export_macro: true,
        export_macro_name: "export_rebalancer_component",
    });
}

pub use bindings::export_rebalancer_component;

thread_local! {
    /// The configuration as it was received. A component has only one thread.
    static CONFIGURATION: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// The exports of a component, implemented by a policy.
#[derive(Debug)]
pub struct Component<R>(PhantomData<R>);

impl<R: Rebalancer> planner::Guest for Component<R> {
    fn describe() -> String {
        log_panics();
        R::describe().to_json()
    }

    fn configure(configuration: Vec<u8>) -> Result<(), types::Rejection> {
        log_panics();
        R::default().configure(&configuration)?;
        CONFIGURATION.set(configuration);
        Ok(())
    }

    fn plan(input: Vec<tables::Table>) -> Result<Vec<tables::Table>, types::Rejection> {
        log_panics();
        // The policy keeps nothing between calls, so it is configured for each one.
        let mut policy = R::default();
        CONFIGURATION.with_borrow(|configuration| policy.configure(configuration))?;
        let tables: Vec<Table> = input.into_iter().map(Table::from).collect();
        let input = Input::from_tables(&tables).map_err(Rejection::from)?;
        drop(tables);
        let plan = policy.plan(&input)?.into_tables();
        Ok(plan.into_iter().map(tables::Table::from).collect())
    }
}

impl From<tables::Table> for Table {
    fn from(table: tables::Table) -> Self {
        let column = |column: tables::Column| Column {
            name: column.name,
            data: column.data.into(),
        };
        Self {
            name: table.name,
            rows: table.rows,
            columns: table.columns.into_iter().map(column).collect(),
        }
    }
}

impl From<Table> for tables::Table {
    fn from(table: Table) -> Self {
        let column = |column: Column| tables::Column {
            name: column.name,
            data: column.data.into(),
        };
        Self {
            name: table.name,
            rows: table.rows,
            columns: table.columns.into_iter().map(column).collect(),
        }
    }
}

impl From<tables::Data> for Data {
    fn from(data: tables::Data) -> Self {
        match data {
            tables::Data::U32s(cells) => Self::U32s(cells),
            tables::Data::U64s(cells) => Self::U64s(cells),
            tables::Data::F64s(cells) => Self::F64s(cells),
            tables::Data::Strings(cells) => Self::Strings(cells),
            tables::Data::Other(bytes) => Self::Other(bytes),
        }
    }
}

impl From<Data> for tables::Data {
    fn from(data: Data) -> Self {
        match data {
            Data::U32s(cells) => Self::U32s(cells),
            Data::U64s(cells) => Self::U64s(cells),
            Data::F64s(cells) => Self::F64s(cells),
            Data::Strings(cells) => Self::Strings(cells),
            Data::Other(bytes) => Self::Other(bytes),
        }
    }
}
