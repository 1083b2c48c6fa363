//! Notes which key each number stands for in a topic, and refuses another key under that number.
//!
//! The file has one line for each key: its number, a colon, and its fingerprint in hexadecimal digits. A line with
//! a checksum follows, except in files of releases up to 0.5.0. Frames hold the same two values in clear. So a topic
//! without an intact file is judged by its frames and its encrypted files.

use std::collections::BTreeSet;

use narad_core::plugin::{PluginDir, PluginError, StoredFrames};
use sha2::{Digest, Sha256};

use crate::{error::AeadError, key::KeyRing, layout::take_apart};

/// The name has no full stop, so no file of a nested codec can have it.
const FILE: &str = "fingerprints";
/// What the line with the checksum begins with.
const SUM: &str = "sum ";

/// Pairs of a key's number and its fingerprint. A number has several if frames were written with a wrong key before
/// there was a check. Each of these keys is accepted, so that all frames stay readable.
#[derive(Debug, Default)]
struct Fingerprints(BTreeSet<(u32, u32)>);

impl Fingerprints {
    /// Skips lines that are damaged, and all lines if the checksum is wrong. A wrong digit would refuse the right key.
    fn parse(bytes: &[u8]) -> Self {
        let pair = |line: &str| {
            let (id, fingerprint) = line.split_once(':').filter(|(_, digits)| digits.len() == 8)?;
            Some((id.parse().ok()?, u32::from_str_radix(fingerprint, 16).ok()?))
        };
        let text = String::from_utf8_lossy(bytes);
        let found = Self(text.lines().filter_map(pair).collect());
        if text.contains(SUM) && text != found.text() { Self::default() } else { found }
    }

    fn text(&self) -> String {
        let lines =
            Vec::from_iter(self.0.iter().map(|(id, fingerprint)| format!("{id}:{fingerprint:08x}\n")));
        let lines = lines.concat();
        let sum = Sha256::digest(lines.as_bytes())
            .iter()
            .take(4)
            .fold(0, |sum: u32, byte| (sum << 8) | u32::from(*byte));
        format!("{lines}{SUM}{sum:08x}\n")
    }

    /// Adds the key of an encrypted frame or file.
    fn note(&mut self, stored: &[u8]) {
        if let Ok(parts) = take_apart(stored) {
            self.0.insert((parts.prefix.key_id, u32::from_be_bytes(parts.prefix.fingerprint)));
        }
    }

    /// Adds the keys of the encrypted files. A key can have encrypted a dictionary, but no frame yet.
    fn note_files(&mut self, dir: &PluginDir) -> narad_core::Result<()> {
        for name in dir.list()?.iter().filter(|name| *name != FILE) {
            self.note(&dir.read(name)?.unwrap_or_default());
        }
        Ok(())
    }

    fn knows(&self, id: u32) -> bool {
        self.0.iter().any(|(known, _)| *known == id)
    }

    fn check(&self, keys: &KeyRing) -> Result<(), AeadError> {
        let is_wrong =
            |id: &u32| self.knows(*id) && pair(keys, *id).is_some_and(|key| !self.0.contains(&key));
        keys.ids().find(is_wrong).map_or(Ok(()), |id| Err(AeadError::NumberTaken { id }))
    }
}

fn pair(keys: &KeyRing, id: u32) -> Option<(u32, u32)> {
    keys.get(id).map(|key| (id, u32::from_be_bytes(key.fingerprint())))
}

/// Checks every key that the topic has used, and notes the active one.
pub(crate) fn check(
    keys: &KeyRing,
    dir: Option<&PluginDir>,
    frames: &dyn StoredFrames,
) -> Result<(), PluginError> {
    // If the file cannot be read now, the frames decide, and the file stays as it is.
    let (file, dir) = match dir.map(|dir| dir.read(FILE)) {
        Some(Ok(file)) => (file, dir),
        Some(Err(_)) | None => (None, None),
    };
    let file = file.unwrap_or_default();
    let mut known = Fingerprints::parse(&file);
    known.check(keys)?;
    if known.knows(keys.active()) {
        let text = known.text();
        if let Some(dir) = dir.filter(|_| file != text.as_bytes()) {
            // It lacks its checksum. After a failure, the next check tries again.
            _ = dir.write(FILE, text.as_bytes());
        }
        return Ok(());
    }
    let visited = frames.visit(&mut |_, stored| known.note(stored));
    let visited = visited.and(dir.map_or(Ok(()), |dir| known.note_files(dir)));
    let checked = known.check(keys);
    if checked.is_ok() {
        known.0.extend(pair(keys, keys.active()));
    }
    // Frames or files that could not be read may have other keys, so nothing is noted then.
    if let (Some(dir), Ok(())) = (dir, visited) {
        // A full disk must not stop consumers. Without the file, the next check reads the frames again.
        _ = dir.write(FILE, known.text().as_bytes());
    }
    Ok(checked?)
}
