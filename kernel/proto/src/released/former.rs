//! The declaration of former types of frames.

/// Declares a type of a former version, with conversions from and to the current type.
///
/// - `field: Type` exists in both, with types that convert into each other. `as each` converts the
///   items of a list, `as boxed` the content of a box, and `as error` that of an `Err`.
/// - `+ field` exists only in the current type. It is `None` in a frame from the former version.
/// - `- field: Type = value` exists only in the former version, whose frames contain this value.
macro_rules! former {
    (struct $name:ident = $now:ty {
        $(- $gone:ident: $gone_type:ty = $value:expr,)?
        $($field:ident: $type:ty $(as $how:ident)?,)*
        $(+ $new:ident,)*
    }) => {
        #[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
        pub struct $name { $($gone: $gone_type,)? $($field: $type,)* }

        impl From<$now> for $name {
            fn from(now: $now) -> Self {
                Self {
                    $($gone: $value,)?
                    $($field: former!(@convert now.$field $(, $how)?),)*
                }
            }
        }

        impl From<$name> for $now {
            fn from(former: $name) -> Self {
                Self {
                    $($field: former!(@convert former.$field $(, $how)?),)*
                    $($new: None,)*
                }
            }
        }
    };
    (enum $name:ident = $now:ty { $(
        $variant:ident
        $(($inner:ident: $inner_type:ty $(as $inner_how:ident)?))?
        $({
            $(- $gone:ident: $gone_type:ty = $value:expr,)?
            $($field:ident: $type:ty $(as $how:ident)?,)*
            $(+ $new:ident,)*
        })?,
    )* }) => {
        #[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
        pub enum $name { $(
            $variant $(($inner_type))? $({ $($gone: $gone_type,)? $($field: $type,)* })?,
        )* }

        impl From<$now> for $name {
            fn from(now: $now) -> Self {
                type Now = $now;
                match now { $(
                    Now::$variant $(($inner))? $({ $($field,)* .. })? => {
                        Self::$variant
                            $((former!(@convert $inner $(, $inner_how)?)))?
                            $({
                                $($gone: $value,)?
                                $($field: former!(@convert $field $(, $how)?),)*
                            })?
                    }
                )* }
            }
        }

        impl From<$name> for $now {
            fn from(former: $name) -> Self {
                match former { $(
                    $name::$variant $(($inner))? $({ $($field,)* .. })? => {
                        Self::$variant
                            $((former!(@convert $inner $(, $inner_how)?)))?
                            $({
                                $($field: former!(@convert $field $(, $how)?),)*
                                $($new: None,)*
                            })?
                    }
                )* }
            }
        }
    };
    (@convert $value:expr) => { $value.into() };
    (@convert $value:expr, each) => { $value.into_iter().map(Into::into).collect() };
    (@convert $value:expr, error) => { $value.map_err(Into::into) };
    (@convert $value:expr, boxed) => { Box::new((*$value).into()) };
}

pub(super) use former;
