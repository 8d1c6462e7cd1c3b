//! The binary: the command line, and the start of a replica from all its parts.

#[cfg(test)]
mod allocation_tests;
mod serve;

use std::process::ExitCode;

/// Requests make many small allocations on several threads, where mimalloc is faster than the C
/// library's allocator.
#[cfg(not(test))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    muster_manual::load(muster_manual_files::FILES);
    muster_tools::program::main(serve::command::run)
}
