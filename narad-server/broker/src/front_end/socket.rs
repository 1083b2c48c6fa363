//! Binds sockets to addresses.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use tokio::net::{TcpListener, TcpSocket};

use super::{Address, ListenError, Listener};
use crate::broker::Broker;

/// How many connections may wait to be accepted.
const BACKLOG: u32 = 1024;

/// A socket that is bound to its address but does not listen yet. Until it does, clients are refused at once instead of
/// waiting for an answer.
#[derive(Debug)]
pub struct Socket {
    state: State,
    address: Address,
    addr: SocketAddr,
}

#[derive(Debug)]
enum State {
    Bound(TcpSocket),
    Listening(TcpListener),
}

impl Socket {
    /// Binds a socket to `address`. With `dev`, only loopback is allowed.
    ///
    /// # Errors
    /// The address is taken, does not exist, or is not allowed.
    pub async fn bind(address: &Address, dev: bool) -> Result<Self, ListenError> {
        let port = address.port();
        let bound = match address.host() {
            Some(host) => match tokio::net::lookup_host((host, port)).await {
                Ok(addrs) => first_free(addrs),
                Err(error) => Err(error),
            },
            // The IPv6 address takes IPv4 connections too. Without IPv6, the IPv4 address remains.
            None => first_free([(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()]),
        };
        let socket = bound.map_err(|source| cannot_listen(address, source))?;
        let addr = socket.local_addr().map_err(|source| cannot_listen(address, source))?;
        if dev && !addr.ip().is_loopback() {
            return Err(ListenError::NotLoopback(addr));
        }
        Ok(Self { state: State::Bound(socket), address: address.clone(), addr })
    }

    /// Returns the address, with the actual port.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Starts listening before the broker is open, and returns a second handle to the socket. Connections that are not
    /// accepted through that handle wait for the broker.
    ///
    /// # Errors
    /// Another process has begun to listen on the address.
    pub fn listen_early(self) -> Result<(Self, TcpListener), ListenError> {
        let Self { state, address, addr } = self;
        let duplicate = |listener: TcpListener| {
            let listener = listener.into_std()?;
            let second = listener.try_clone()?;
            Ok((TcpListener::from_std(listener)?, TcpListener::from_std(second)?))
        };
        let (listener, second) =
            state.listen().and_then(duplicate).map_err(|source| cannot_listen(&address, source))?;
        Ok((Self { state: State::Listening(listener), address, addr }, second))
    }

    /// Starts to listen for clients of `broker`. At most `max_connections` are open at a time, and at least one.
    ///
    /// # Errors
    /// Another process has begun to listen on the address.
    pub fn listen(self, broker: &Broker, max_connections: u32) -> Result<Listener, ListenError> {
        let listener = self.state.listen().map_err(|source| cannot_listen(&self.address, source))?;
        Ok(Listener::new(listener, broker.clone(), max_connections))
    }
}

impl State {
    fn listen(self) -> io::Result<TcpListener> {
        match self {
            Self::Bound(socket) => socket.listen(BACKLOG),
            Self::Listening(listener) => Ok(listener),
        }
    }
}

/// Returns a socket that is bound to the first free address of `addrs`.
fn first_free(addrs: impl IntoIterator<Item = SocketAddr>) -> io::Result<TcpSocket> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for addr in addrs {
        let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
        let bound = socket.and_then(|socket| {
            // Without this, a port would count as taken for a while after its last server has ended.
            socket.set_reuseaddr(true)?;
            socket.bind(addr)?;
            Ok(socket)
        });
        match bound {
            Ok(socket) => return Ok(socket),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn cannot_listen(addr: &Address, source: io::Error) -> ListenError {
    ListenError::Taken { addr: addr.clone(), source }
}
