//! Further macros like those of release 6c3d24b. Their code only has to compile.

/// Reads the fields of structs that can gain further ones.
macro_rules! open_structs {
    ($($name:ident $traits:tt { $($field:ident: $type:ty),* $(,)? })*) => {$(
        opaque! { $name $traits }
        const _: fn($name) = |value| {
            $(let _: $type = value.$field;)*
        };
    )*};
}

/// Matches the known variants of enums that can gain further ones.
macro_rules! open_enums {
    ($($name:ident $traits:tt {$(
        $variant:ident
        $(($inner:ident: $inner_type:ty))?
        $({ $($field:ident: $type:ty),* $(,)? })?
    ),* $(,)?})*) => {$(
        opaque! { $name $traits }
        const _: fn($name) = |value| match value {
            $($name::$variant $(($inner))? $({ $($field),* })? => {
                $(let _: $inner_type = $inner;)?
                $($(let _: $type = $field;)*)?
            })*
            _ => {}
        };
    )*};
}

/// Calls each function with arguments of these types. `_` stands for a type of an internal crate.
macro_rules! functions {
    ($($($name:ident)::+ ($($argument:ty),* $(,)?) $(.$wait:tt)? -> $result:ty;)*) => {$(
        const _: () = {
            fn any<T>() -> T {
                unreachable!()
            }
            async fn call() {
                let _: $result = $($name)::+($(any::<$argument>()),*)$(.$wait)?;
            }
        };
    )*};
}
