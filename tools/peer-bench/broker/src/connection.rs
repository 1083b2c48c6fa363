//! A connection to a server of either protocol.

use std::net::SocketAddr;

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{
    Result,
    protocol::{Protocol, Request},
};

pub struct Connection {
    protocol: &'static dyn Protocol,
    stream: TcpStream,
    answer: Vec<u8>,
}

impl Connection {
    pub async fn open(address: SocketAddr, protocol: &'static dyn Protocol) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self { protocol, stream, answer: Vec::with_capacity(64 << 10) })
    }

    pub async fn send(&mut self, request: &Request) -> Result<()> {
        Ok(self.stream.write_all(&request.bytes).await?)
    }

    /// Waits for all answers to `request`, and returns their bytes. A refusal is an error.
    pub async fn receive(&mut self, request: &Request) -> Result<&[u8]> {
        self.answer.clear();
        let (mut checked, mut missing) = (0, request.answers);
        while missing > 0 {
            if self.stream.read_buf(&mut self.answer).await? == 0 {
                return Err("the server closed the connection".into());
            }
            while missing > 0
                && let Some(length) = self.protocol.answer_length(self.answer.split_at(checked).1)?
            {
                checked += length;
                missing -= 1;
            }
        }
        Ok(&self.answer)
    }

    pub async fn ask(&mut self, request: &Request) -> Result<&[u8]> {
        self.send(request).await?;
        self.receive(request).await
    }

    /// Waits for the answer to `consume`. Returns the ack of its messages and their number, if there are any.
    pub async fn delivery(&mut self, consume: &Request) -> Result<Option<(Request, usize)>> {
        let protocol = self.protocol;
        let handles = protocol.handles(self.receive(consume).await?);
        Ok((!handles.is_empty()).then(|| (protocol.ack(&handles), handles.len())))
    }

    /// Sends `ack`, which must confirm `count` messages.
    pub async fn ack(&mut self, ack: &Request, count: usize) -> Result<()> {
        let protocol = self.protocol;
        match protocol.acked(self.ask(ack).await?)? {
            acked if acked == count => Ok(()),
            acked => Err(format!("an ack of {count} messages confirmed {acked}").into()),
        }
    }
}
