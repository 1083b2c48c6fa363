//! Uses a log in an application: commits, crashes, reopens the log, and reads everything back.
//!
//! `cargo run -p embedded-log [DIRECTORY]`
//!
//! The program starts itself a second time, and that process crashes while it works. The records it committed are still
//! there. Those it only appended may be lost.

use std::{
    env,
    error::Error,
    path::{Path, PathBuf},
    process::{self, Command},
    sync::Arc,
};

use narad_codecs::Zstd;
use narad_core::{
    format::{Batch, Offset},
    log::{Log, LogOptions},
    runtime::Runtime,
};

/// The argument for the process that crashes.
const DIES: &str = "--die";

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args_os().skip(1);
    let dir = arguments.next().map_or_else(|| env::temp_dir().join("embedded-log"), PathBuf::from);
    let runtime = Runtime::default();
    if arguments.next().is_some_and(|argument| argument == DIES) {
        return write_and_die(&open(&runtime, &dir)?);
    }
    let log = open(&runtime, &dir)?;
    let before = log.high_watermark();
    log.close()?;
    println!("{before} records were here before");

    let died = Command::new(env::current_exe()?).arg(&dir).arg(DIES).status()?;
    println!("the other process died: {died}");

    // Opening the log recovers it: all committed records are there, and an unfinished frame is cut off.
    let log = open(&runtime, &dir)?;
    let found = log.records(before).collect::<Result<Vec<_>, _>>()?;
    for record in &found {
        println!("{} {:?} {:?}", record.offset, record.key, record.payload);
    }
    assert!(found.len() >= 3, "what was committed is there");
    assert_eq!(found.first().map(|first| first.offset), Some(before), "and begins where the log had ended");

    // The log works as before. After a clean close, there is nothing to recover.
    let offsets = log.commit(Batch::of(b"customer-5", b"{\"order\":\"after the crash\"}"))?;
    log.close()?;
    let end: Offset = open(&runtime, &dir)?.high_watermark();
    assert_eq!(end, offsets.end);
    println!("closed at {end}, and opened there again");
    Ok(())
}

fn open(runtime: &Runtime, dir: &Path) -> narad_core::Result<Log> {
    Log::open(runtime, dir, LogOptions::new("orders", Arc::new(Zstd::default())))
}

fn write_and_die(log: &Log) -> Result<(), Box<dyn Error>> {
    let batch: Batch = (1..=3).map(|n| (format!("customer-{n}"), format!("{{\"order\":{n}}}"))).collect();
    let offsets = log.commit(batch)?;
    println!("committed {}..{}: on disk, read back, visible", offsets.start, offsets.end);
    log.append(&Batch::of(b"customer-4", b"{\"order\":\"appended, and not committed\"}"))?;
    // No destructor runs, and the log is not closed.
    process::abort()
}
