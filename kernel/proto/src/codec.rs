//! The compact encoding of the log and of checkpoints: varints, and byte strings with their length.
//!
//! Decoding is strict: each value has exactly one encoding, every byte must be used, and a length
//! allocates no more than the input can fill.

/// The reason why bytes cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("the input ends within a value")]
    Truncated,
    #[error("a number is out of range or not in its shortest form")]
    BadNumber,
    #[error("unknown tag {tag} of {what}")]
    UnknownTag {
        /// The type that has the tag.
        what: &'static str,
        tag: u8,
    },
    #[error("a string is not valid UTF-8")]
    NotText,
    #[error("{bytes} bytes follow the end of the value")]
    Trailing { bytes: usize },
    #[error("{what} is inconsistent with the other values")]
    Contradiction { what: &'static str },
}

/// A type with a compact encoding.
pub trait Compact: Sized {
    fn encode(&self, out: &mut Vec<u8>);

    /// Decodes a value from the beginning of `input`.
    ///
    /// # Errors
    ///
    /// The bytes are not exactly the encoding of a value.
    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError>;

    fn to_compact(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode(&mut out);
        out
    }

    /// Decodes a value that takes up all of `bytes`.
    fn from_compact(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut input = Input::new(bytes);
        let value = Self::decode(&mut input)?;
        input.finish()?;
        Ok(value)
    }
}

/// The rest of the bytes to decode.
#[derive(Clone, Copy, Debug)]
pub struct Input<'a> {
    rest: &'a [u8],
}

impl<'a> Input<'a> {
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.rest.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub fn take(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let (taken, rest) = self
            .rest
            .split_at_checked(len)
            .ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(taken)
    }

    pub fn byte(&mut self) -> Result<u8, DecodeError> {
        let (&byte, rest) = self.rest.split_first().ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(byte)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (&array, rest) = self
            .rest
            .split_first_chunk()
            .ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(array)
    }

    /// Decodes a number (LEB128): seven bits in each byte, the lowest first, with the top bit set
    /// in all bytes but the last.
    ///
    /// # Errors
    ///
    /// The number is incomplete, not in its shortest form, or larger than 64 bits.
    #[inline]
    pub fn number(&mut self) -> Result<u64, DecodeError> {
        /// The position of the tenth byte, of which only one bit fits.
        const LAST_SHIFT: u32 = 63;
        let (mut number, mut shift) = (0, 0);
        loop {
            let byte = self.byte()?;
            if shift == LAST_SHIFT && byte > 1 {
                return Err(DecodeError::BadNumber);
            }
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                let is_shortest = byte != 0 || shift == 0;
                return is_shortest.then_some(number).ok_or(DecodeError::BadNumber);
            }
            shift += 7;
        }
    }

    /// Decodes the count of the values that follow, each of which has at least one byte.
    ///
    /// # Errors
    ///
    /// The input is too short for so many values.
    #[inline]
    pub fn count(&mut self) -> Result<usize, DecodeError> {
        let count = usize::try_from(self.number()?).map_err(|_| DecodeError::BadNumber)?;
        if count > self.rest.len() {
            return Err(DecodeError::Truncated);
        }
        Ok(count)
    }

    /// Decodes a byte string: its length, then its bytes.
    #[inline]
    pub fn byte_string(&mut self) -> Result<&'a [u8], DecodeError> {
        let len = self.count()?;
        self.take(len)
    }

    /// Checks that no bytes are left.
    pub fn finish(self) -> Result<(), DecodeError> {
        match self.rest.len() {
            0 => Ok(()),
            bytes => Err(DecodeError::Trailing { bytes }),
        }
    }
}

/// Appends a number in the encoding of [`Input::number`].
#[inline]
pub fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Returns the number of bytes that [`put_number`] appends.
#[must_use]
pub fn number_bytes(number: u64) -> usize {
    (number | 1).ilog2() as usize / 7 + 1
}

/// Appends a byte string in the encoding of [`Input::byte_string`].
pub fn put_byte_string(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// The maximum number of values for which a list reserves memory in advance. A value can take far
/// more memory than it has bytes in the input.
const PREALLOCATED_MAX: usize = 32;

#[inline]
pub fn decode_many<T: Compact>(input: &mut Input<'_>, count: usize) -> Result<Vec<T>, DecodeError> {
    let mut values = Vec::with_capacity(count.min(PREALLOCATED_MAX));
    for _ in 0..count {
        values.push(T::decode(input)?);
    }
    Ok(values)
}

impl Compact for u64 {
    fn encode(&self, out: &mut Vec<u8>) {
        put_number(out, *self);
    }

    #[inline]
    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        input.number()
    }
}

impl Compact for u32 {
    fn encode(&self, out: &mut Vec<u8>) {
        put_number(out, u64::from(*self));
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        Self::try_from(input.number()?).map_err(|_| DecodeError::BadNumber)
    }
}

impl Compact for bool {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        match input.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError::BadNumber),
        }
    }
}

impl Compact for Vec<u8> {
    fn encode(&self, out: &mut Vec<u8>) {
        put_byte_string(out, self);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        input.byte_string().map(<[u8]>::to_vec)
    }
}

impl Compact for bytes::Bytes {
    fn encode(&self, out: &mut Vec<u8>) {
        put_byte_string(out, self);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        input.byte_string().map(Self::copy_from_slice)
    }
}

impl Compact for String {
    fn encode(&self, out: &mut Vec<u8>) {
        put_byte_string(out, self.as_bytes());
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let bytes = input.byte_string()?;
        let text = core::str::from_utf8(bytes).map_err(|_| DecodeError::NotText)?;
        Ok(text.to_owned())
    }
}

impl<T: Compact> Compact for Option<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.is_some().encode(out);
        if let Some(value) = self {
            value.encode(out);
        }
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let is_some = bool::decode(input)?;
        is_some.then(|| T::decode(input)).transpose()
    }
}

impl<T: Compact> Compact for Box<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        T::encode(self, out);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        T::decode(input).map(Self::new)
    }
}

impl<T: Compact> Compact for Vec<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        put_number(out, self.len() as u64);
        for value in self {
            value.encode(out);
        }
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let count = input.count()?;
        decode_many(input, count)
    }
}

impl<A: Compact, B: Compact> Compact for (A, B) {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
        self.1.encode(out);
    }

    fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        Ok((A::decode(input)?, B::decode(input)?))
    }
}

macro_rules! compact_numbers {
    ($($name:ident)*) => {
        $(impl Compact for crate::$name {
            fn encode(&self, out: &mut Vec<u8>) {
                put_number(out, self.0);
            }

            #[inline]
            fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
                input.number().map(Self)
            }
        })*
    };
}

macro_rules! compact_arrays {
    ($($name:ident)*) => {
        $(impl Compact for crate::$name {
            fn encode(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.0);
            }

            fn decode(input: &mut Input<'_>) -> Result<Self, DecodeError> {
                input.array().map(Self)
            }
        })*
    };
}

compact_numbers!(
    Term LogIndex Zxid ServerId SessionId RequestId ConnEpoch Ticket MountId MapId LogTime WallTime
);
compact_arrays!(ClusterId Digest SecretHash);

/// Implements [`Compact`] for a struct: its fields, in the given order.
#[macro_export]
macro_rules! compact_struct {
    ($name:ident { $($field:ident),+ $(,)? }) => {
        impl $crate::codec::Compact for $name {
            fn encode(&self, out: &mut Vec<u8>) {
                $($crate::codec::Compact::encode(&self.$field, out);)+
            }

            #[inline]
            fn decode(
                input: &mut $crate::codec::Input<'_>,
            ) -> Result<Self, $crate::codec::DecodeError> {
                $(let $field = $crate::codec::Compact::decode(input)?;)+
                Ok(Self { $($field),+ })
            }
        }
    };
}

/// Implements [`Compact`] for an enum: a tag, then the fields of the variant, in the given order.
/// Tags are on disk: never change or reuse one. The fields of tuple variants also need names.
///
/// `Inner in 1..=4,` before the other variants declares a variant that contains another enum, which
/// uses these tags. The inner enum is encoded without another tag.
#[macro_export]
macro_rules! compact_enum {
    ($name:ident {
        $($inner:ident in $inner_tags:pat,)?
        $($tag:literal = $variant:ident
            $(($($place:ident),+))? $({ $($field:ident),+ $(,)? })?),+ $(,)?
    }) => {
        impl $crate::codec::Compact for $name {
            fn encode(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$inner(inner) => $crate::codec::Compact::encode(inner, out),)?
                    $(Self::$variant $(($($place),+))? $({ $($field),+ })? => {
                        out.push($tag);
                        $($($crate::codec::Compact::encode($place, out);)+)?
                        $($($crate::codec::Compact::encode($field, out);)+)?
                    })+
                }
            }

            fn decode(
                input: &mut $crate::codec::Input<'_>,
            ) -> Result<Self, $crate::codec::DecodeError> {
                $(
                    let mut ahead = *input;
                    if matches!(ahead.byte()?, $inner_tags) {
                        return $crate::codec::Compact::decode(input).map(Self::$inner);
                    }
                )?
                match input.byte()? {
                    $($tag => {
                        $($(let $place = $crate::codec::Compact::decode(input)?;)+)?
                        $($(let $field = $crate::codec::Compact::decode(input)?;)+)?
                        Ok(Self::$variant $(($($place),+))? $({ $($field),+ })?)
                    })+
                    tag => Err($crate::codec::DecodeError::UnknownTag {
                        what: stringify!($name),
                        tag,
                    }),
                }
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_exactly_one_encoding() {
        for (number, bytes) in [
            (0, 1),
            (127, 1),
            (128, 2),
            (16_383, 2),
            (16_384, 3),
            (u64::from(u32::MAX), 5),
            (u64::MAX, 10),
        ] {
            let encoded = number.to_compact();
            assert_eq!(encoded.len(), bytes, "{number}");
            assert_eq!(u64::from_compact(&encoded), Ok(number));
        }
        assert_eq!(u64::from_compact(&[0x80, 0]), Err(DecodeError::BadNumber));
        let mut beyond = [0xff; 10];
        beyond[9] = 2;
        assert_eq!(u64::from_compact(&beyond), Err(DecodeError::BadNumber));
        assert_eq!(u64::from_compact(&[0x80]), Err(DecodeError::Truncated));
    }

    #[test]
    fn a_length_beyond_the_input_allocates_nothing() {
        let mut bytes = u64::MAX.to_compact();
        bytes.extend([1, 2, 3]);
        assert_eq!(<Vec<u8>>::from_compact(&bytes), Err(DecodeError::Truncated));
        assert_eq!(
            <Vec<u64>>::from_compact(&bytes),
            Err(DecodeError::Truncated)
        );
    }

    #[test]
    fn trailing_bytes_are_an_error() {
        let error = Err(DecodeError::Trailing { bytes: 1 });
        assert_eq!(bool::from_compact(&[1, 0]), error);
        assert_eq!(bool::from_compact(&[2]), Err(DecodeError::BadNumber));
    }
}
