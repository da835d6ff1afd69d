//! The interface `text`: conversions between strings and UTF-8.
//!
//! In JavaScript, they cost about 500 units of fuel for each byte. A call with 16 kB would then take half
//! of its time limit, and exceed it on a busy machine (rule R82).

use wasmtime::component::Linker;

use crate::state::CallState;

const INTERFACE: &str = "folkmoot:host/text@0.1.0";

pub(crate) fn add_to_linker(linker: &mut Linker<CallState>) -> wasmtime::Result<()> {
    let mut text = linker.instance(INTERFACE)?;
    text.func_wrap("decode", |_, (bytes,): (Vec<u8>,)| {
        Ok((String::from_utf8(bytes).ok(),))
    })?;
    text.func_wrap("encode", |_, (text,): (String,)| Ok((text.into_bytes(),)))
}
