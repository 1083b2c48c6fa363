//! A key-value store with a write-ahead log. The values are in memory. A checkpoint saves them, and trims the log.
//!
//! `cargo run -p key-value [DIRECTORY]`

use std::{
    collections::BTreeMap,
    env,
    error::Error,
    fs::{self, File},
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use narad_core::{
    format::{Batch, Offset},
    log::{Log, LogOptions},
    runtime::Runtime,
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

struct KeyValue {
    values: BTreeMap<String, String>,
    log: Log,
    checkpoint: PathBuf,
}

impl KeyValue {
    /// Loads the last checkpoint, and repeats the changes that came after it.
    fn open(dir: &Path) -> Result<Self> {
        let options = LogOptions::new("changes", Arc::new(narad_codecs::None));
        let log = Log::open(&Runtime::default(), &dir.join("changes"), options)?;
        let checkpoint = dir.join("checkpoint");
        let (next, values) = match fs::read(&checkpoint) {
            Err(error) if error.kind() == ErrorKind::NotFound => (Offset::ZERO, BTreeMap::new()),
            bytes => serde_json::from_slice(&bytes?)?,
        };
        let mut store = Self { values, log, checkpoint };
        for record in store.log.records(next) {
            // A damaged change stops the open. Otherwise an old value would pass for the current one.
            let record = record?;
            let value = (!record.null_payload).then(|| str::from_utf8(&record.payload)).transpose()?;
            store.apply(str::from_utf8(&record.key)?, value);
        }
        Ok(store)
    }

    /// Sets a key, or deletes it with `None`. The change survives a power loss.
    fn set(&mut self, key: &str, value: Option<&str>) -> Result<()> {
        let mut batch = Batch::new();
        match value {
            Some(value) => batch.push(key.as_bytes(), value.as_bytes()),
            None => batch.push_tombstone(key.as_bytes()),
        }
        self.log.commit(batch)?;
        self.apply(key, value);
        Ok(())
    }

    fn apply(&mut self, key: &str, value: Option<&str>) {
        match value {
            Some(value) => self.values.insert(key.to_owned(), value.to_owned()),
            None => self.values.remove(key),
        };
    }

    /// Saves all values. Only when they are on disk may the log forget their changes.
    fn checkpoint(&self) -> Result<()> {
        let next = self.log.high_watermark();
        let unfinished = self.checkpoint.with_extension("new");
        let mut file = File::create(&unfinished)?;
        file.write_all(&serde_json::to_vec(&(next, &self.values))?)?;
        file.sync_all()?;
        fs::rename(&unfinished, &self.checkpoint)?;
        File::open(self.checkpoint.with_file_name("."))?.sync_all()?;
        self.log.trim(next)?;
        Ok(())
    }
}

fn main() -> Result<()> {
    let dir = env::args_os().nth(1).map_or_else(|| env::temp_dir().join("key-value"), PathBuf::from);
    let mut store = KeyValue::open(&dir)?;
    store.set("tea", Some("green"))?;
    store.set("rice", Some("brown"))?;
    store.checkpoint()?;
    store.set("tea", Some("black"))?;
    store.set("rice", None)?;
    assert!(KeyValue::open(&dir).is_err(), "a directory has one writer");
    drop(store);

    let store = KeyValue::open(&dir)?;
    let changes = store.log.high_watermark().since(store.log.oldest_offset());
    println!("{:?}, from the checkpoint and {changes} changes", store.values);
    assert_eq!(store.values, [("tea".to_owned(), "black".to_owned())].into());
    assert_eq!(changes, 2, "the checkpoint has trimmed the others");
    Ok(store.log.close()?)
}
