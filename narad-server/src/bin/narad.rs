//! The `narad` executable. See `narad_server::command`.

use std::process::ExitCode;

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Without this thread, the broker only needs more memory.
    #[cfg(feature = "mimalloc")]
    let _ = std::thread::Builder::new().name("narad-memory".to_owned()).spawn(return_freed_memory);
    narad_server::command::main()
}

/// By itself, mimalloc returns memory to the system only while the program is busy.
#[cfg(feature = "mimalloc")]
fn return_freed_memory() {
    // In KiB. Larger blocks go back at once, and each check of a password would have to get its pages again.
    mimalloc::option_set(mimalloc::sys::mi_option_arena_purge_immediate_size, 64 << 10);
    loop {
        std::thread::sleep(std::time::Duration::from_secs(5));
        mimalloc::collect(false);
    }
}
