//! The executable: parse, dispatch, exit code. Everything else is in the library.

use std::process::ExitCode;

/// See docs/decisions/0017-allocator.md.
#[cfg(all(target_env = "musl", target_pointer_width = "64"))]
#[global_allocator]
static ALLOCATOR: pinfold::runtime::Cached<dlmalloc::GlobalDlmalloc> =
    pinfold::runtime::Cached(dlmalloc::GlobalDlmalloc);

#[cfg(all(target_env = "musl", target_pointer_width = "32"))]
#[global_allocator]
static ALLOCATOR: pinfold::runtime::Cached<std::alloc::System> = pinfold::runtime::Cached(std::alloc::System);

fn main() -> ExitCode {
    pinfold::log::abort_on_panic();
    let code = match pinfold::cli::understand(std::env::args_os()) {
        Err(code) => code,
        Ok(invocation) => invocation.run(),
    };
    ExitCode::from(code)
}
