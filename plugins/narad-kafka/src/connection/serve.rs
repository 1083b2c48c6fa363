//! Takes a connection from its TLS handshake to its end.

use std::{io::ErrorKind, net::SocketAddr, sync::Arc};

use narad_http::Tls;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    sync::mpsc,
    time::timeout,
};

use super::{closing, reader::Reader, writer};
use crate::{
    context::{Connection, Shared},
    login, share,
    wire::{Closed, Frames},
};

/// A connection after its TLS handshake, if it has one.
struct Halves {
    read_half: Box<dyn AsyncRead + Send + Unpin>,
    write_half: Box<dyn AsyncWrite + Send + Unpin>,
    tls_name: Option<String>,
}

/// Serves a client until it leaves, breaks the protocol, or the shutdown begins.
pub(crate) async fn serve(shared: Arc<Shared>, stream: TcpStream, peer: SocketAddr, tls: Option<Arc<Tls>>) {
    let Ok(local) = stream.local_addr() else { return };
    let halves = tokio::select! {
        halves = split(stream, tls) => halves,
        _ = shared.stop.begun() => return,
    };
    let Halves { read_half, mut write_half, tls_name } = match halves {
        Ok(halves) => halves,
        // A health check connects and leaves.
        Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => return,
        Err(error) => {
            return closing::log(peer, None, &Closed::Because(format!("its TLS handshake failed: {error}")));
        }
    };
    let connection = Arc::new(Connection::new(peer, local, tls_name));
    let mut frames = Frames::new(read_half);
    let (started, to_answer) = mpsc::unbounded_channel();
    let reading = async {
        let mut reader = Reader::new(&shared, &connection, &mut frames, started);
        let closed = reader.run().await;
        closing::log(peer, reader.user().as_deref(), &closed);
        connection.end();
    };
    tokio::join!(reading, writer::run(&shared, &connection, &mut write_half, to_answer));
    share::end_sessions(&shared, &connection).await;
    _ = timeout(login::TIMEOUT, write_half.shutdown()).await;
    frames.discard().await;
}

async fn split(stream: TcpStream, tls: Option<Arc<Tls>>) -> std::io::Result<Halves> {
    let Some(tls) = tls else {
        let (read_half, write_half) = stream.into_split();
        return Ok(Halves {
            read_half: Box::new(read_half),
            write_half: Box::new(write_half),
            tls_name: None,
        });
    };
    let stream = Box::pin(tls.accept(stream, login::TIMEOUT)).await?;
    let tls_name = stream.get_ref().1.server_name().map(str::to_owned);
    let (read_half, write_half) = tokio::io::split(stream);
    Ok(Halves { read_half: Box::new(read_half), write_half: Box::new(write_half), tls_name })
}
