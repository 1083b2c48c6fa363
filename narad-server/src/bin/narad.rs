//! The `narad` executable. See `narad_server::command`.

use std::process::ExitCode;

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // If this thread cannot start, the broker still works, but keeps freed memory.
    #[cfg(feature = "mimalloc")]
    let _ = std::thread::Builder::new().name("narad-memory".to_owned()).spawn(return_freed_memory);
    narad_server::command::main()
}

/// By itself, mimalloc returns memory to the system only while the program is busy.
#[cfg(feature = "mimalloc")]
fn return_freed_memory() {
    // Only blocks of 64 MiB or more go back at once, so that password checks can reuse their pages.
    mimalloc::option_set(mimalloc::sys::mi_option_arena_purge_immediate_size, 64 << 10);
    // A busy broker then returns its free memory every 0.4 s. Within the default of 4 s, it touches a third more.
    if std::env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
        mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, 100);
    }
    loop {
        std::thread::sleep(std::time::Duration::from_secs(5));
        mimalloc::collect(false);
    }
}
