//! The executable: parse, dispatch, exit code. Everything else is in the library.

use std::process::ExitCode;

/// See docs/design/decisions/0017-allocator.md.
#[cfg(all(target_env = "musl", target_pointer_width = "64"))]
#[global_allocator]
static ALLOCATOR: pinfold_base::runtime::CachingAllocator<dlmalloc::GlobalDlmalloc> =
    pinfold_base::runtime::CachingAllocator(dlmalloc::GlobalDlmalloc);

#[cfg(all(target_env = "musl", target_pointer_width = "32"))]
#[global_allocator]
static ALLOCATOR: pinfold_base::runtime::CachingAllocator<std::alloc::System> =
    pinfold_base::runtime::CachingAllocator(std::alloc::System);

fn main() -> ExitCode {
    pinfold_base::log::abort_on_panic();
    if pinfold_thumbnail::child::is_invoked() {
        return pinfold_thumbnail::child::main();
    }
    if pinfold_card::is_invoked() {
        return ExitCode::from(pinfold_card::main());
    }
    let code = match pinfold::cli::understand(std::env::args_os()) {
        Err(code) => code,
        Ok(invocation) => invocation.run(),
    };
    ExitCode::from(code)
}
