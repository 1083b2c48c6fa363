//! Caches compiled schemas in bounded memory.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;

use crate::Checker;

/// The memory that compiled schemas may take, in bytes, roughly.
const MAX_READY_BYTES: usize = 256 << 20;

/// The most recently used compiled schemas, by topic id.
#[derive(Debug, Default)]
pub struct Checkers(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    by_topic: HashMap<u64, Ready>,
    bytes: usize,
    uses: u64,
}

#[derive(Debug)]
struct Ready {
    version: u64,
    checker: Arc<Checker>,
    used: u64,
}

impl Kept {
    fn remove(&mut self, id: u64) {
        if let Some(ready) = self.by_topic.remove(&id) {
            self.bytes -= ready.checker.bytes();
        }
    }
}

impl Checkers {
    /// Returns this version of a topic's schema, if it is cached.
    pub fn get(&self, id: u64, version: u32) -> Option<Arc<Checker>> {
        self.get_at(id, version.into())
    }

    /// Like [`get`](Self::get), for a version of the whole topic.
    pub fn get_at(&self, id: u64, version: u64) -> Option<Arc<Checker>> {
        let mut kept = self.0.lock();
        kept.uses += 1;
        let used = kept.uses;
        let ready = kept.by_topic.get_mut(&id).filter(|ready| ready.version == version)?;
        ready.used = used;
        Some(Arc::clone(&ready.checker))
    }

    /// Caches a version of a topic's schema, replacing an older one. Evicts other schemas if necessary.
    pub fn put(&self, id: u64, version: u32, checker: &Arc<Checker>) {
        self.put_at(id, version.into(), checker);
    }

    /// Like [`put`](Self::put), for a version of the whole topic.
    pub fn put_at(&self, id: u64, version: u64, checker: &Arc<Checker>) {
        let mut kept = self.0.lock();
        if kept.by_topic.get(&id).is_some_and(|ready| ready.version > version) {
            return;
        }
        kept.remove(id);
        while kept.bytes + checker.bytes() > MAX_READY_BYTES {
            let oldest = kept.by_topic.iter().min_by_key(|(_, ready)| ready.used).map(|(&id, _)| id);
            let Some(oldest) = oldest else { break };
            kept.remove(oldest);
        }
        kept.uses += 1;
        kept.bytes += checker.bytes();
        let ready = Ready { version, checker: Arc::clone(checker), used: kept.uses };
        kept.by_topic.insert(id, ready);
    }

    /// Forgets the schema of a topic.
    pub fn forget(&self, id: u64) {
        self.0.lock().remove(id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Schema;

    #[test]
    fn what_is_kept_is_bounded_and_what_was_used_last_stays() {
        let patterns: Vec<_> = (0..64).map(|number| format!(r#"{{"pattern":"{number}"}}"#)).collect();
        let schema = Schema::new(&format!(r#"{{"anyOf":[{}]}}"#, patterns.join(","))).unwrap();
        let checker = Arc::new(schema.checker().unwrap());
        let fits = u64::try_from(MAX_READY_BYTES / checker.bytes()).unwrap();
        let checkers = Checkers::default();
        for id in 0..fits {
            checkers.put(id, 1, &checker);
        }
        assert!(checkers.get(0, 1).is_some());
        checkers.put(fits, 1, &checker);
        let is_kept = |id: u64| checkers.get(id, 1).is_some();
        assert!(is_kept(0) && !is_kept(1) && is_kept(fits));
        checkers.put(0, 2, &checker);
        assert!(!is_kept(0), "another version by now");
        assert!(checkers.get(0, 2).is_some());
    }
}
