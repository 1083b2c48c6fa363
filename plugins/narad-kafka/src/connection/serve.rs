//! Takes a connection from its TLS handshake to its end.

use std::{net::SocketAddr, sync::Arc};

use narad_http::Tls;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    sync::mpsc,
    time::timeout,
};

use super::{reader::Reader, writer};
use crate::{
    context::{Connection, Shared},
    login,
    wire::{Closed, Frames},
};

type ReadHalf = Box<dyn AsyncRead + Send + Unpin>;
type WriteHalf = Box<dyn AsyncWrite + Send + Unpin>;

/// Serves a client until it leaves, breaks the protocol, or the shutdown begins.
pub(crate) async fn serve(shared: Arc<Shared>, stream: TcpStream, peer: SocketAddr, tls: Option<Arc<Tls>>) {
    let Ok(local) = stream.local_addr() else { return };
    let halves = tokio::select! {
        halves = split(stream, tls) => halves,
        _ = shared.stop.begun() => return,
    };
    let (read_half, mut write_half) = match halves {
        Ok(halves) => halves,
        Err(error) => return tracing::debug!(%peer, %error, "the TLS handshake of a Kafka client failed"),
    };
    let connection = Arc::new(Connection::new(peer, local));
    let mut frames = Frames::new(read_half);
    let (started, to_answer) = mpsc::unbounded_channel();
    let reading = async {
        let reason = Reader::new(&shared, &connection, &mut frames, started).run().await;
        if let Closed::Because(reason) = reason {
            tracing::warn!(%peer, reason, "the connection of a Kafka client is closed");
        }
        connection.end();
    };
    tokio::join!(reading, writer::run(&shared, &connection, &mut write_half, to_answer));
    for cleanup in connection.take_cleanups() {
        cleanup.await;
    }
    _ = timeout(login::TIMEOUT, write_half.shutdown()).await;
    frames.discard().await;
}

async fn split(stream: TcpStream, tls: Option<Arc<Tls>>) -> std::io::Result<(ReadHalf, WriteHalf)> {
    let Some(tls) = tls else {
        let (read_half, write_half) = stream.into_split();
        return Ok((Box::new(read_half), Box::new(write_half)));
    };
    let (read_half, write_half) = tokio::io::split(Box::pin(tls.accept(stream, login::TIMEOUT)).await?);
    Ok((Box::new(read_half), Box::new(write_half)))
}
