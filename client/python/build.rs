//! Lets `cargo build` link the module without maturin.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // The interpreter provides its symbols when it loads the module. Other linkers assume that.
    if std::env::var("CARGO_CFG_TARGET_VENDOR").is_ok_and(|vendor| vendor == "apple") {
        println!("cargo::rustc-cdylib-link-arg=-Wl,-undefined,dynamic_lookup");
    }
}
