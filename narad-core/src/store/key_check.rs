//! Lets a topic's codec compare its keys with the frames on disk.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{Inner, Store, TopicSpec};
use crate::{
    Result,
    format::read_extended_codec,
    identity::PartitionId,
    log::visit_frames,
    plugin::{FrameContext, RegistryError, StoredFrames},
};

impl Store {
    /// Calls [`Codec::check_keys`](crate::plugin::Codec::check_keys) of the topic's codec. Call it before a log writes
    /// with that codec. Opens no log. Blocking.
    ///
    /// # Errors
    /// `WrongKey` if the codec fails or panics.
    pub fn check_keys(&self, spec: &TopicSpec) -> Result<(), RegistryError> {
        let frames = TopicFrames { store: &self.inner, spec };
        let calls = self.inner.runtime.metrics().calls("codec", spec.codec.name(), "check_keys");
        catch_unwind(AssertUnwindSafe(|| calls.time_fallible(|| spec.codec.check_keys(&frames))))
            .unwrap_or_else(|_| Err("its check panicked".into()))
            .map_err(|source| RegistryError::WrongKey { name: spec.codec.name().to_owned(), source })
    }
}

/// The frames that the codec of `spec` has written.
struct TopicFrames<'a> {
    store: &'a Inner,
    spec: &'a TopicSpec,
}

impl StoredFrames for TopicFrames<'_> {
    fn visit(&self, each: &mut dyn FnMut(&FrameContext<'_>, &[u8])) -> Result<()> {
        let mut outcome = Ok(());
        for partition in self.spec.partitions_here() {
            outcome = outcome.and(self.visit_partition(partition, each));
        }
        outcome
    }
}

impl TopicFrames<'_> {
    fn visit_partition(
        &self,
        partition: PartitionId,
        each: &mut dyn FnMut(&FrameContext<'_>, &[u8]),
    ) -> Result<()> {
        let Self { store, spec } = *self;
        let topic = store.topic(&spec.name)?;
        topic.find(spec.incarnation, partition).map_or(Ok(()), |open| open.log.flush())?;
        let paths = topic.directory.lock_partition(partition).existing(store, spec.incarnation)?;
        let Some(paths) = paths else { return Ok(()) };
        let log = spec.for_codecs(partition);
        let number = spec.codec.number();
        visit_frames(&store.runtime, paths.dir(), &mut |header, stored| {
            if header.codec_number(stored) != Some(number) {
                return;
            }
            let after_number = read_extended_codec(stored).filter(|_| number.is_extended());
            let frame = FrameContext::new(&log, header.base, header.count, header.uncompressed_len);
            each(&frame, after_number.map_or(stored, |(_, rest)| rest));
        })
    }
}
