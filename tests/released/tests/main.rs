//! The working tree opens the files of each release, and runs its programs and command lines.

#![cfg(test)]

mod contents;
mod interfaces;
mod plugins_52391498;
mod programs_52391498;
mod programs_88c3e5c3;
mod quota_drift;
mod release_52391498;
mod release_6c3d24b;
mod release_88c3e5c3;
mod release_c9ed6cbd;
mod volumes;
