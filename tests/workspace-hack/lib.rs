//! Cargo selects the features of a dependency for the crates that it builds, and compiles it again
//! for each selection. This empty crate has all dependencies of the workspace, and the tests of every
//! crate depend on it. So `cargo test -p CRATE` reuses what `cargo test --workspace` has compiled.
