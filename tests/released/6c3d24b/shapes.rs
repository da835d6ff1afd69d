//! Macros that use a type as completely as a program can. The code that they generate stops
//! compiling if a field, a variant or a trait in brackets is added, removed or changed.

/// Takes each struct apart without `..`, and builds it again from a literal.
macro_rules! structs {
    ($($name:ident $traits:tt { $($field:ident: $type:ty),* $(,)? })*) => {$(
        opaque! { $name $traits }
        const _: fn($name) -> $name = |value| {
            let $name { $($field),* } = value;
            $(let $field: $type = $field;)*
            $name { $($field),* }
        };
    )*};
}

/// Matches each enum without a wildcard, and builds each variant again.
macro_rules! enums {
    ($($name:ident $traits:tt {$(
        $variant:ident
        $(($inner:ident: $inner_type:ty))?
        $({ $($field:ident: $type:ty),* $(,)? })?
    ),* $(,)?})*) => {$(
        opaque! { $name $traits }
        const _: fn($name) -> $name = |value| match value {$(
            $name::$variant $(($inner))? $({ $($field),* })? => {
                $(let $inner: $inner_type = $inner;)?
                $($(let $field: $type = $field;)*)?
                $name::$variant $(($inner))? $({ $($field),* })?
            }
        )*};
    )*};
}

/// Requires the traits of each type, and that threads can share it.
macro_rules! opaque {
    ($($name:ident [$($trait:path),*])*) => {$(
        const _: () = {
            const fn implements<T: Send + Sync $(+ $trait)*>() {}
            implements::<$name>();
        };
    )*};
}

/// Requires that each type wraps a public `u64`.
macro_rules! numbers {
    ($($name:ident),*) => {$(
        opaque! {
            $name [Copy, Debug, Default, Ord, Hash, Serialize, DeserializeOwned, std::fmt::Display]
        }
        const _: fn(u64) -> $name = $name;
    )*};
}
