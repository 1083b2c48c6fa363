//! One connection that sends the requests of kafka-protocol, one at a time.

use std::net::SocketAddr;

use bytes::Bytes;
use kafka_protocol::{
    messages::{
        ProduceRequest, RequestHeader, ResponseHeader, SaslAuthenticateRequest, SaslHandshakeRequest,
        TopicName,
        produce_request::{PartitionProduceData, TopicProduceData},
    },
    protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

pub struct Client(TcpStream);

pub fn text(text: &str) -> StrBytes {
    text.to_owned().into()
}

pub fn name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// Returns a request with one encoded batch.
pub fn produce_request(topic: &str, partition: i32, batch: Bytes) -> ProduceRequest {
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000).with_topic_data(vec![topic])
}

impl Client {
    pub async fn connect(addr: SocketAddr) -> Self {
        Self(TcpStream::connect(addr).await.unwrap())
    }

    pub async fn call<R: Request>(&mut self, version: i16, request: R) -> R::Response {
        let mut bytes = Vec::new();
        let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
        header.encode(&mut bytes, R::header_version(version)).unwrap();
        request.encode(&mut bytes, version).unwrap();
        self.0.write_all(&[&(bytes.len() as u32).to_be_bytes()[..], &bytes].concat()).await.unwrap();
        let mut answer = vec![0; self.0.read_u32().await.unwrap() as usize];
        self.0.read_exact(&mut answer).await.unwrap();
        let mut answer = Bytes::from(answer);
        ResponseHeader::decode(&mut answer, R::Response::header_version(version)).unwrap();
        R::Response::decode(&mut answer, version).unwrap()
    }

    /// Logs in by SASL PLAIN.
    pub async fn log_in(&mut self, user: &str, password: &str) {
        self.call(1, SaslHandshakeRequest::default().with_mechanism(text("PLAIN"))).await;
        let login =
            SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0{password}").into());
        assert_eq!(self.call(2, login).await.error_code, 0);
    }
}
