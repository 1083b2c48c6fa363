//! Holds lines that are too long to send on disk, until their turn in the file of `--failed` comes.

use std::{
    env,
    fs::{self, File},
    io::{self, Write},
    ops::Range,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

/// How many bytes of a line are copied at once.
const CHUNK: u64 = 64 << 10;

/// A file without a name, which is created for the first long line.
pub(super) struct Spool {
    /// `None` if failed lines are not saved. The spool then drops what it gets.
    beside: Option<PathBuf>,
    file: Option<Arc<File>>,
    /// The place of the line that is being written.
    line: Range<u64>,
}

/// A line in a [`Spool`].
#[derive(Debug)]
pub(super) struct Spooled {
    file: Arc<File>,
    place: Range<u64>,
}

impl Spool {
    pub(super) fn beside(path: Option<&Path>) -> Self {
        Self { beside: path.map(Path::to_owned), file: None, line: 0..0 }
    }

    /// Adds a part to the current line.
    pub(super) fn add(&mut self, part: &[u8]) -> io::Result<()> {
        self.write(part).map_err(|error| {
            io::Error::new(error.kind(), format!("a line is too long, and cannot be saved: {error}"))
        })
    }

    fn write(&mut self, part: &[u8]) -> io::Result<()> {
        let Some(beside) = &self.beside else { return Ok(()) };
        let file = if let Some(file) = &self.file {
            file
        } else {
            let (path, file) = create_beside(beside)?;
            fs::remove_file(path)?;
            self.file.insert(Arc::new(file))
        };
        file.write_all_at(part, self.line.end)?;
        self.line.end = self.line.end.saturating_add(part.len() as u64);
        Ok(())
    }

    /// Ends the current line, and returns it if lines are saved.
    pub(super) fn end_line(&mut self) -> Option<Spooled> {
        let place = self.line.clone();
        self.line.start = place.end;
        Some(Spooled { file: self.file.clone()?, place })
    }
}

impl Spooled {
    pub(super) fn copy_to(&self, target: &mut impl Write) -> io::Result<()> {
        let mut chunk = Vec::new();
        for at in self.place.clone().step_by(CHUNK as usize) {
            chunk.resize(self.place.end.saturating_sub(at).min(CHUNK) as usize, 0);
            self.file.read_exact_at(&mut chunk, at)?;
            target.write_all(&chunk)?;
        }
        Ok(())
    }
}

/// Creates a private file named `PATH.RANDOM`. If that directory refuses it, the directory for temporary files gets it.
pub(super) fn create_beside(path: &Path) -> io::Result<(PathBuf, File)> {
    let create = |stem: &Path| {
        let mut name = stem.as_os_str().to_owned();
        name.push(format!(".{:08x}", rand::random::<u32>()));
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&name)?;
        Ok((PathBuf::from(name), file))
    };
    create(path).or_else(|_: io::Error| create(&env::temp_dir().join("narad-failed")))
}
