//! Builds and parses the names of the objects in a bucket.

use std::fmt;

use object_store::path::Path;

/// The place of an entry in the log. Later entries have higher positions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Position {
    /// The session that wrote it.
    pub session: u64,
    /// Its number among the entries of that session.
    pub slot: u64,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.session, self.slot)
    }
}

/// Makes the names below a prefix.
#[derive(Debug, Clone)]
pub(crate) struct Names(Path);

impl Names {
    pub(crate) fn new(prefix: &Path) -> Self {
        Self(prefix.clone())
    }

    /// The folder of all sessions.
    pub(crate) fn sessions(&self) -> Path {
        self.0.clone().join("session")
    }

    pub(crate) fn session(&self, session: u64) -> Path {
        self.sessions().join(digits(session))
    }

    /// The heartbeat object, which the owner of a session rewrites while it is alive.
    pub(crate) fn heartbeat(&self, session: u64) -> Path {
        self.0.clone().join("alive").join(digits(session))
    }

    /// The object that standby processes rewrite while they wait.
    pub(crate) fn waiting(&self) -> Path {
        self.0.clone().join("alive").join("waiting")
    }

    /// The object that says where the needed entries begin. It can lag behind the log.
    pub(crate) fn needed(&self) -> Path {
        self.0.clone().join("alive").join("needed")
    }

    /// Returns a name just before the entry at `at`, for a listing that is to begin with that entry. Nothing is before 0/0.
    pub(crate) fn before_entry(&self, at: Position) -> Path {
        match at.slot.checked_sub(1) {
            Some(slot) => self.entry(Position { slot, ..at }),
            // Not the session's folder: SeaweedFS would skip all that is in it.
            None => self.entry(Position { session: at.session.saturating_sub(1), slot: u64::MAX }),
        }
    }

    /// The folder of all entries.
    pub(crate) fn entries(&self) -> Path {
        self.0.clone().join("log")
    }

    pub(crate) fn entry(&self, at: Position) -> Path {
        numbered(self.entries(), at)
    }

    /// The folder of all checkpoints.
    pub(crate) fn checkpoints(&self) -> Path {
        self.0.clone().join("state")
    }

    pub(crate) fn checkpoint(&self, at: Position) -> Path {
        numbered(self.checkpoints(), at)
    }

    /// Returns the number of the checkpoint with that name.
    pub(crate) fn checkpoint_of(&self, location: &Path) -> Option<Position> {
        position(location, &self.checkpoints())
    }

    /// The folder of all data objects.
    pub(crate) fn all_data(&self) -> Path {
        self.0.clone().join("data")
    }

    pub(crate) fn data(&self, at: Position) -> Path {
        numbered(self.all_data(), at)
    }

    /// Returns the number of the object with that name.
    pub(crate) fn data_of(&self, location: &Path) -> Option<Position> {
        position(location, &self.all_data())
    }

    /// Returns the number of the session with that name.
    pub(crate) fn session_of(&self, location: &Path) -> Option<u64> {
        let mut parts = location.prefix_match(&self.sessions())?;
        number(parts.next()?.as_ref()).filter(|_| parts.next().is_none())
    }

    /// Returns the position of the entry with that name.
    pub(crate) fn position_of(&self, location: &Path) -> Option<Position> {
        position(location, &self.entries())
    }
}

fn numbered(folder: Path, at: Position) -> Path {
    folder.join(digits(at.session)).join(digits(at.slot))
}

fn position(location: &Path, folder: &Path) -> Option<Position> {
    let mut parts = location.prefix_match(folder)?;
    let at = Position { session: number(parts.next()?.as_ref())?, slot: number(parts.next()?.as_ref())? };
    parts.next().is_none().then_some(at)
}

/// Twenty digits, so that names sort like numbers.
fn digits(number: u64) -> String {
    format!("{number:020}")
}

fn number(name: &str) -> Option<u64> {
    name.parse().ok().filter(|&number| digits(number) == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_are_the_same() {
        let names = Names::new(&Path::from("a/b"));
        let at = Position { session: 7, slot: u64::MAX };
        assert_eq!(names.entry(at).as_ref(), "a/b/log/00000000000000000007/18446744073709551615");
        assert_eq!(names.position_of(&names.entry(at)), Some(at));
        assert_eq!(names.session_of(&names.session(12)), Some(12));
    }

    #[test]
    fn other_names_are_ignored() {
        let names = Names::new(&Path::from("a"));
        for name in [
            "a/log/7/7",
            "a/log/00000000000000000007",
            "b/log/x",
            "a/session/x",
            "a/session/+0000000000000000007",
        ] {
            assert_eq!(names.position_of(&Path::from(name)), None, "{name}");
            assert_eq!(names.session_of(&Path::from(name)), None, "{name}");
        }
    }
}
