//! Typed row numbers, and collections indexed by them.

use core::marker::PhantomData;
use core::ops::{Index, IndexMut};

/// The number of a row in a table.
pub trait Row: Copy + Ord {
    /// Converts an index to a row.
    fn at(place: usize) -> Self;

    /// Converts the row to an index.
    fn place(self) -> usize;
}

macro_rules! row {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[expect(clippy::exhaustive_structs, reason = "released")]
        pub struct $name(pub u32);

        impl Row for $name {
            #[inline]
            fn at(place: usize) -> Self {
                Self(u32::try_from(place).unwrap_or(u32::MAX))
            }

            #[inline]
            fn place(self) -> usize {
                self.0 as usize
            }
        }
    };
}

row!(
    /// A row of the table `members`.
    MemberRow
);
row!(
    /// A row of the table `partitions`.
    PartitionRow
);
row!(
    /// A zone: the first part of a member's topology. Zones are numbered in the order of their
    /// names.
    ZoneRow
);

/// A collection with one value for each row of a table.
#[derive(Clone, Debug, PartialEq)]
pub struct Each<R, T> {
    values: Vec<T>,
    rows: PhantomData<fn(R)>,
}

impl<R: Row, T> Each<R, T> {
    /// Creates a collection from values in the order of rows.
    #[must_use]
    pub fn of(values: Vec<T>) -> Self {
        Self {
            values,
            rows: PhantomData,
        }
    }

    /// Creates a collection with the same value for each row.
    #[must_use]
    pub fn filled(rows: usize, value: T) -> Self
    where
        T: Clone,
    {
        Self::of(vec![value; rows])
    }

    /// Returns the number of rows.
    #[must_use]
    pub fn len(&self) -> usize {
        self.values.len()
    }

    /// Returns whether there are no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns the rows with their values.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (R, &T)> {
        self.values
            .iter()
            .enumerate()
            .map(|(place, value)| (R::at(place), value))
    }

    /// Returns the rows.
    pub fn rows(&self) -> impl ExactSizeIterator<Item = R> + use<R, T> {
        (0..self.values.len()).map(R::at)
    }

    /// Adds a row.
    pub fn push(&mut self, value: T) {
        self.values.push(value);
    }

    /// Returns the values in the order of rows.
    #[must_use]
    pub fn values(&self) -> &[T] {
        &self.values
    }
}

#[allow(
    clippy::indexing_slicing,
    reason = "rows are checked when the tables are read"
)]
impl<R: Row, T> Index<R> for Each<R, T> {
    type Output = T;

    #[inline]
    fn index(&self, row: R) -> &T {
        &self.values[row.place()]
    }
}

#[allow(
    clippy::indexing_slicing,
    reason = "rows are checked when the tables are read"
)]
impl<R: Row, T> IndexMut<R> for Each<R, T> {
    #[inline]
    fn index_mut(&mut self, row: R) -> &mut T {
        &mut self.values[row.place()]
    }
}
