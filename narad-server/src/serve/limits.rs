//! Raises the process's open-file limit, and caps connections to fit it.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit of open files to the hard limit, because the broker needs a file for each connection and each
/// busy log. If that fails, the server runs with the old limit.
pub(super) fn raise_descriptors() {
    let Rlimit { current: soft, maximum: hard } = getrlimit(Resource::Nofile);
    match setrlimit(Resource::Nofile, Rlimit { current: hard, maximum: hard }) {
        Ok(()) => tracing::info!(from = %Files(soft), to = %Files(hard), "the limit of open files"),
        Err(error) => {
            tracing::warn!(%error, soft = %Files(soft), hard = %Files(hard), "the limit of open files stays as it is");
        }
    }
}

/// Returns the connection limit of a front end. This is `asked`, unless all front ends together ask for more than half
/// of the open-file limit. Then each gets its share of that half, so that clients never use up the descriptors that
/// logs need. A reduced limit is logged.
pub(super) fn connections(front_end: &str, asked: u32, asked_by_all: u64) -> u32 {
    let files = getrlimit(Resource::Nofile).current;
    let granted = granted(asked, asked_by_all, files);
    if granted < asked {
        tracing::warn!(
            front_end, asked, granted, files = %Files(files),
            "all front ends together ask for more connections than half of the limit of open files; this one accepts fewer"
        );
    }
    granted
}

fn granted(asked: u32, asked_by_all: u64, files: Option<u64>) -> u32 {
    let half = files.map_or(u64::MAX, |files| files / 2);
    if asked_by_all <= half {
        return asked;
    }
    let share = u64::from(asked).saturating_mul(half) / asked_by_all;
    u32::try_from(share).unwrap_or(asked).max(1)
}

/// Formats a number of files; `None` means no limit.
struct Files(Option<u64>);

impl std::fmt::Display for Files {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Some(files) => files.fmt(f),
            None => f.write_str("unlimited"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_the_files_are_left_for_logs() {
        let alone = |asked, files| granted(asked, u64::from(asked), files);
        assert_eq!(alone(4096, None), 4096);
        assert_eq!(alone(4096, Some(20_000)), 4096);
        assert_eq!(alone(4096, Some(1024)), 512);
        assert_eq!(alone(4096, Some(1)), 1);
        assert_eq!(alone(10, Some(1024)), 10);
    }

    #[test]
    fn front_ends_share_the_other_half() {
        let both = |files| (granted(3000, 4000, Some(files)), granted(1000, 4000, Some(files)));
        assert_eq!(both(8000), (3000, 1000));
        assert_eq!(both(800), (300, 100));
    }
}
