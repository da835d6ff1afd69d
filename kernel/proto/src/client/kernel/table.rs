//! The macro that derives everything about an operation of the kernel from its row.

/// Declares `KernelOperation`. The first two variants are the calls that cannot be decoded. Each further
/// variant has one field, a tag that is never reused, and a row:
///
/// - `name`: the name of its call, which the audit log shows too.
/// - `arguments`: the module of [`super::arguments`] that encodes the payload of its call.
/// - `protocol`: the first version that has the variant. Earlier versions carry the call instead.
/// - `level`: the leader refuses the operation while the cluster has a lower feature level.
/// - `sample`: arguments, whose encodings the golden files pin.
macro_rules! kernel_operations {
    (
        $(#[$attribute:meta])*
        pub enum KernelOperation {
            $(#[doc = $unknown_doc:literal])*
            Unknown $unknown_fields:tt = $unknown_tag:tt,
            $(#[doc = $malformed_doc:literal])*
            Malformed $malformed_fields:tt = $malformed_tag:tt,
            $(
                $(#[doc = $doc:literal])*
                #[row(
                    name = $name:literal,
                    arguments = $encoding:ident,
                    protocol = $protocol:ident,
                    level = $level:literal,
                    sample = $sample:expr
                )]
                $variant:ident $(($type:ty))? $({ $field:ident: $field_type:ty })? = $tag:tt,
            )*
        }
    ) => {
        $(#[$attribute])*
        pub enum KernelOperation {
            $(#[doc = $unknown_doc])*
            Unknown $unknown_fields = $unknown_tag,
            $(#[doc = $malformed_doc])*
            Malformed $malformed_fields = $malformed_tag,
            $(
                $(#[doc = $doc])*
                $variant $(($type))? $({ $field: $field_type })? = $tag,
            )*
        }

        impl KernelOperation {
            /// The names of all operations, in the order of their rows.
            pub const NAMES: &[&str] = &[$($name),*];

            /// Returns the name of the call, which the audit log shows too.
            #[must_use]
            pub fn name(&self) -> &str {
                match self {
                    $(Self::$variant { .. } => $name,)*
                    Self::Unknown { operation, .. } | Self::Malformed { operation, .. } => operation,
                }
            }

            /// Returns the first version of the protocol that has this variant.
            #[must_use]
            pub const fn first_version(&self) -> Version {
                match self {
                    $(Self::$variant { .. } => Version::$protocol,)*
                    Self::Unknown { .. } | Self::Malformed { .. } => Version::V4,
                }
            }

            /// Returns the feature level below which the leader refuses this operation (rule R5). Some
            /// arguments need a higher level, which the execution checks.
            #[must_use]
            pub const fn feature_level(&self) -> u32 {
                match self {
                    $(Self::$variant { .. } => $level,)*
                    Self::Unknown { .. } | Self::Malformed { .. } => 1,
                }
            }

            /// Returns the sample of each row, for tests.
            #[doc(hidden)]
            #[must_use]
            pub fn samples() -> Vec<Self> {
                vec![$(kernel_operations!(@with $variant $($field)?, $sample)),*]
            }

            /// Returns the payload of the call.
            pub(crate) fn payload(&self) -> Vec<u8> {
                match self {
                    $(kernel_operations!(@with $variant $($field)?, given) => {
                        arguments::$encoding::encode(given)
                    })*
                    Self::Unknown { payload, .. } | Self::Malformed { payload, .. } => payload.clone(),
                }
            }

            /// Returns the operation of a call, or `None` if no row has this name.
            pub(crate) fn decode(name: &str, payload: &[u8]) -> Option<Result<Self, KernelRefusal>> {
                $(if name == $name {
                    let decoded = arguments::$encoding::decode(payload);
                    return Some(decoded.map(|it| kernel_operations!(@with $variant $($field)?, it)));
                })*
                None
            }
        }
    };
    // A variant with its one field, as a pattern or as an expression.
    (@with $variant:ident, $value:tt) => { Self::$variant($value) };
    (@with $variant:ident $field:ident, $value:tt) => { Self::$variant { $field: $value } };
}

pub(super) use kernel_operations;
