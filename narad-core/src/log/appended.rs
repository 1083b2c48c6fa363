//! Commits records that were appended before.

use super::{Appended, Log};
use crate::{error::Result, format::Batch};

impl Log {
    /// Commits everything appended up to and including `appended`.
    ///
    /// # Errors
    /// `Discarded` when a failed commit has dropped these records; otherwise as [`commit`](Self::commit).
    pub fn commit_appended(&self, appended: &Appended) -> Result<()> {
        self.0.check_kept(appended)?;
        if self.high_watermark() < appended.offsets.end {
            self.commit(Batch::new())?;
        }
        self.0.check_kept(appended)
    }
}
