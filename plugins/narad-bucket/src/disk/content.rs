//! Reads the true content of files from memory and from the bucket. Never reads a local file.

use std::{io, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use super::{
    extents::Extent,
    piece::{Piece, Span, index},
};
use crate::{
    Position, SharedLog,
    refusal::describe,
    store::{ATTEMPT, Store},
};

/// The number of requests of one read that run at the same time.
const READS: usize = 16;
/// How often a read is tried after a move or a wrong checksum.
const TRIES: usize = 3;
/// After a read without an answer, others fail at once for this time.
const REST: Duration = Duration::from_secs(1);

/// Returns the bytes of a file in `range` from spans that lie in it. The rest are zeros.
pub(super) fn assemble(range: &Range<u64>, spans: impl IntoIterator<Item = Span>) -> Span {
    let mut content = vec![0; index(range.end - range.start)];
    for span in spans {
        if let Some(place) = content.get_mut(index(span.at - range.start)..index(span.end() - range.start)) {
            place.copy_from_slice(&span.bytes);
        }
    }
    Span { at: range.start, bytes: content.into() }
}

impl Extent {
    /// Returns this extent's bytes from a span that has them. Missing bytes at the end are left out.
    pub(super) fn cut_from(&self, span: &Span) -> Span {
        let there = self.range.start..self.range.end.min(span.end());
        Span { at: there.start, bytes: span.get(&there).unwrap_or_default() }
    }
}

/// Repeats a read that has failed because a checkpoint moved the content meanwhile.
pub(super) async fn following_moves<T, F: Future<Output = io::Result<T>>>(
    read: impl Fn() -> F,
) -> io::Result<T> {
    for _ in 1..TRIES {
        match read().await {
            Err(error) if error.kind() == io::ErrorKind::StaleNetworkFileHandle => {}
            done => return done,
        }
    }
    read().await
}

impl SharedLog {
    /// Returns the bytes of a file in `range`, given its extents there.
    ///
    /// # Errors
    /// As [`read_data`](Self::read_data).
    pub(super) async fn read_extents(&self, range: Range<u64>, extents: Vec<Extent>) -> io::Result<Span> {
        let read = |extent: Extent| async move {
            if let Some(content) = extent.in_memory() {
                return Ok(extent.cut_from(&content));
            }
            let piece = extent.piece().ok_or(io::ErrorKind::NotFound)?;
            let bytes = self.read_data(piece.object, piece.in_object(&extent.range)).await?;
            io::Result::Ok(Span { at: extent.range.start, bytes })
        };
        let (mut reads, mut spans) = (stream::iter(extents).map(read).buffer_unordered(READS), Vec::new());
        while let Some(span) = reads.next().await {
            spans.push(span?);
        }
        Ok(assemble(&range, spans))
    }

    /// Returns a whole piece, checked against its checksum.
    ///
    /// # Errors
    /// As [`read_data`](Self::read_data), and `InvalidData` if the object is damaged.
    pub(super) async fn read_piece(self: Arc<Self>, piece: Arc<Piece>) -> io::Result<Span> {
        for _ in 0..TRIES {
            let bytes = self.read_data(piece.object, piece.in_object(&piece.range)).await?;
            if piece.is(&bytes) {
                return Ok(Span { at: piece.range.start, bytes });
            }
        }
        let path = self.names.data(piece.object);
        tracing::error!(%path, "an object in the bucket is damaged");
        Err(io::Error::new(io::ErrorKind::InvalidData, format!("{path} is damaged")))
    }

    /// Returns a part of a data object. A consumer may be waiting, so no new attempt begins after 5 seconds.
    ///
    /// # Errors
    /// `HostUnreachable` if the bucket does not answer or refuses. `StaleNetworkFileHandle` if the object is gone
    /// because a checkpoint has moved its content.
    async fn read_data(&self, object: Position, range: Range<u64>) -> io::Result<Bytes> {
        let (path, len) = (self.names.data(object), range.end - range.start);
        // Readers of one file queue behind each other. Each would wait anew.
        if let Some((_, reason)) = self.unanswered_read.lock().as_ref().filter(|(at, _)| at.elapsed() < REST)
        {
            return Err(io::Error::new(io::ErrorKind::HostUnreachable, reason.clone()));
        }
        let (kind, reason) = match Store::new(&*self.store, ATTEMPT).read_range(&path, range).await {
            Ok(Some(content)) if content.len() as u64 == len => return Ok(content),
            Ok(Some(_)) => (io::ErrorKind::UnexpectedEof, format!("{path} is too short")),
            Ok(None) => (io::ErrorKind::StaleNetworkFileHandle, format!("{path} is missing")),
            Err(error) => (io::ErrorKind::HostUnreachable, describe(&error)),
        };
        if kind == io::ErrorKind::HostUnreachable {
            *self.unanswered_read.lock() = Some((Instant::now(), reason.clone()));
        }
        Err(io::Error::new(kind, reason))
    }
}
