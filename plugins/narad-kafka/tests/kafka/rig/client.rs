//! One connection that sends the requests of kafka-protocol.

use std::{collections::VecDeque, net::SocketAddr};

use bytes::Bytes;
use kafka_protocol::{
    messages::{
        RequestHeader, ResponseHeader, SaslAuthenticateRequest, SaslAuthenticateResponse,
        SaslHandshakeRequest, TopicName,
    },
    protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::PATIENCE;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub(crate) struct Client {
    stream: Box<dyn Stream>,
    last_id: i32,
    /// The correlation id and the version of each request that waits for its answer.
    unanswered: VecDeque<(i32, i16)>,
}

pub(crate) fn text(text: &str) -> StrBytes {
    text.to_owned().into()
}

pub(crate) fn name(name: &str) -> TopicName {
    TopicName(text(name))
}

impl Client {
    pub(crate) async fn connect(addr: SocketAddr) -> Self {
        let stream = TcpStream::connect(addr).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Self::over(stream)
    }

    pub(crate) fn over(stream: impl Stream + 'static) -> Self {
        Self { stream: Box::new(stream), last_id: 0, unanswered: VecDeque::new() }
    }

    /// Sends a request, and waits for its answer.
    pub(crate) async fn call<R: Request>(&mut self, version: i16, request: R) -> R::Response {
        self.try_call(version, request).await.expect("the broker has closed the connection")
    }

    /// Like [`call`](Self::call). Returns `None` if the broker closes the connection.
    pub(crate) async fn try_call<R: Request>(&mut self, version: i16, request: R) -> Option<R::Response> {
        self.send(version, request).await;
        self.receive::<R>().await
    }

    /// Sends a request whose answer [`receive`](Self::receive) will read.
    pub(crate) async fn send<R: Request>(&mut self, version: i16, request: R) {
        self.send_unanswered(version, request).await;
        self.unanswered.push_back((self.last_id, version));
    }

    /// Sends a request that gets no answer.
    pub(crate) async fn send_unanswered<R: Request>(&mut self, version: i16, request: R) {
        let request = self.encode(version, &request);
        self.send_frame(&request).await;
    }

    /// Returns a request with its header, and without its length.
    pub(crate) fn encode<R: Request>(&mut self, version: i16, request: &R) -> Vec<u8> {
        self.last_id += 1;
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.last_id)
            .with_client_id(Some(text("test")));
        let mut bytes = Vec::new();
        header.encode(&mut bytes, R::header_version(version)).unwrap();
        request.encode(&mut bytes, version).unwrap();
        bytes
    }

    /// Reads the answer to the oldest request, which is an `R`. Returns `None` if the broker closes the connection.
    pub(crate) async fn receive<R: Request>(&mut self) -> Option<R::Response> {
        let (id, version) = self.unanswered.pop_front().unwrap();
        let mut bytes = self.receive_frame().await?;
        let header = ResponseHeader::decode(&mut bytes, R::Response::header_version(version)).unwrap();
        assert_eq!(header.correlation_id, id, "the answers are out of order");
        let response = R::Response::decode(&mut bytes, version).unwrap();
        assert!(bytes.is_empty(), "bytes follow the answer");
        Some(response)
    }

    /// Sends `bytes` with their length in front.
    pub(crate) async fn send_frame(&mut self, bytes: &[u8]) {
        self.send_bytes(&[&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()).await;
    }

    /// Sends `bytes` as they are. If the broker has closed the connection, the next read shows that.
    pub(crate) async fn send_bytes(&mut self, bytes: &[u8]) {
        _ = self.stream.write_all(bytes).await;
        _ = self.stream.flush().await;
    }

    /// Closes the sending half of the connection. Answers still arrive.
    pub(crate) async fn send_no_more(&mut self) {
        _ = self.stream.shutdown().await;
    }

    /// Reads an answer without its length. Returns `None` if the broker closes the connection.
    pub(crate) async fn receive_frame(&mut self) -> Option<Bytes> {
        let read = async {
            let mut bytes = vec![0; self.stream.read_u32().await.ok()? as usize];
            self.stream.read_exact(&mut bytes).await.ok()?;
            Some(bytes.into())
        };
        timeout(PATIENCE, read).await.expect("the broker neither answers nor closes")
    }

    /// Logs in by SASL PLAIN.
    pub(crate) async fn log_in(&mut self, user: &str, password: &str) -> SaslAuthenticateResponse {
        let handshake = self.call(1, SaslHandshakeRequest::default().with_mechanism(text("PLAIN"))).await;
        assert_eq!(handshake.error_code, 0);
        let credentials = format!("\0{user}\0{password}");
        self.call(2, SaslAuthenticateRequest::default().with_auth_bytes(credentials.into())).await
    }
}
