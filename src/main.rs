use std::process::ExitCode;

/// Requests make many small allocations on several threads, where mimalloc is faster than the C
/// library's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    muster_cli::main()
}
