//! Sends one call to another node, and notices when no reply will come.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use narad_produce_log::spans;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{
    Shards,
    call::{Call, Ping, RETRY},
    shards::Node,
    wire::{self, Header, Refusal, Reply},
};
use crate::{
    BrokerError,
    cluster::{CallError, View},
};

/// While a call has no answer, its node is pinged this often.
pub(super) const PING_PAUSE: Duration = Duration::from_secs(1);
/// A node counts as silent if a ping takes longer. It then gets no calls until it answers one.
const SILENCE: Duration = Duration::from_secs(2);
/// A call to a shard must begin within this time. Shorter than `PING_PAUSE + SILENCE`.
const TO_BEGIN: Duration = Duration::from_secs(2);

/// A call of any kind, so that the code that sends it is not compiled for each.
struct Request<'a> {
    name: &'static str,
    can_repeat: bool,
    is_waiting: bool,
    /// Returns the header and the arguments as bytes.
    encode: &'a (dyn Fn(&Header) -> Result<Bytes, BrokerError> + Sync),
}

impl Shards {
    /// Sends a call to the node `to`, and waits for the reply for as long as that node lives and owns `shard`.
    /// If a change that cannot be repeated arrives after this has returned, the node refuses it.
    pub(super) async fn send<C: Call>(
        &self,
        node: &Node,
        to: &Arc<str>,
        shard: Option<u32>,
        call: &C,
    ) -> Result<Reply<C::Answer>, CallError> {
        let encode = &|header: &Header| wire::request(header, call);
        let request =
            Request { name: C::NAME, can_repeat: C::CAN_REPEAT, is_waiting: call.is_waiting(), encode };
        self.send_request(node, to, shard, request).await
    }

    async fn send_request<A: DeserializeOwned + Send>(
        &self,
        node: &Node,
        to: &Arc<str>,
        shard: Option<u32>,
        request: Request<'_>,
    ) -> Result<Reply<A>, CallError> {
        if shard.is_none() || request.is_waiting {
            let answered = self.exchange(node, to, self.header(request.name, shard), &request).await;
            return self.read_reply(node, to, request.name, answered);
        }
        let begun = Instant::now();
        loop {
            // A repeat gets more time, so that a large call also gets through a slow link.
            let until = Instant::now() + TO_BEGIN.max(2 * begun.elapsed());
            let header = Header {
                deadline: Some(self.clocks.passed_by(to, until)),
                ..self.header(request.name, shard)
            };
            let answered = self.exchange(node, to, header, &request).await;
            let reply = self.read_reply(node, to, request.name, answered);
            match reply {
                Ok(Reply { outcome: Some(Err(Refusal::Late)), .. }) => continue,
                // The call may still be on its way.
                Err(CallError::Lost(_)) if !request.can_repeat => sleep_until(until).await,
                _ => {}
            }
            return reply;
        }
    }

    /// Sends one request, and returns the bytes of its reply.
    async fn exchange(
        &self,
        node: &Node,
        to: &Arc<str>,
        header: Header,
        request: &Request<'_>,
    ) -> Result<Bytes, CallError> {
        if node.silent.lock().contains(to) {
            return Err(CallError::NotSent("it does not answer".to_owned()));
        }
        let bytes = (request.encode)(&header).map_err(|error| CallError::NotSent(error.to_string()))?;
        let begun = Instant::now();
        let answered = tokio::select! {
            biased;
            answered = node.cluster.call(to, bytes) => answered,
            () = until_replaced(node, to, header.shard) => Err(CallError::Lost("it was replaced".to_owned())),
            () = self.until_silent(node, to), if !request.is_waiting => Err(CallError::Lost("it does not answer".to_owned())),
        };
        // A connect can time out before a ping does.
        if matches!(answered, Err(CallError::NotSent(_))) && begun.elapsed() >= PING_PAUSE {
            self.avoid(node, to);
        }
        answered
    }

    /// Decodes a reply, and counts the outcome of the call `name`.
    fn read_reply<A: DeserializeOwned>(
        &self,
        node: &Node,
        to: &Arc<str>,
        name: &'static str,
        answered: Result<Bytes, CallError>,
    ) -> Result<Reply<A>, CallError> {
        let reply = answered.and_then(|bytes| {
            wire::read::<Reply<A>>(&bytes).map_err(|error| CallError::Lost(error.to_string()))
        });
        if let Ok(reply) = &reply {
            self.clocks.hear(to, reply.time);
        }
        let outcome = match &reply {
            Ok(Reply { outcome: Some(Ok(_)), .. }) => "ok",
            Ok(Reply { outcome: Some(Err(Refusal::Late)), .. }) => "late",
            Ok(Reply { outcome: Some(Err(_)), .. }) => "refused",
            Ok(_) => "not_owner",
            Err(CallError::NotSent(_)) => "not_sent",
            Err(CallError::Lost(_)) => "lost",
        };
        node.calls.count(name, outcome);
        reply
    }

    fn header(&self, call: &str, shard: Option<u32>) -> Header {
        Header {
            call: call.to_owned(),
            shard,
            from: self.node_id().to_owned(),
            version: self.version(),
            traceparent: spans::traceparent(),
            deadline: None,
        }
    }

    /// Waits until the node `to` does not answer a ping.
    async fn until_silent(&self, node: &Node, to: &Arc<str>) {
        loop {
            sleep(PING_PAUSE).await;
            if timeout(SILENCE, node.cluster.call(to, self.ping())).await.is_err() {
                return self.avoid(node, to);
            }
        }
    }

    /// Makes calls to the node `to` fail at once, until it answers or is no member. A task pings it, so no request waits.
    fn avoid(&self, node: &Node, to: &Arc<str>) {
        if !node.silent.lock().insert(Arc::clone(to)) {
            return;
        }
        let (cluster, silent, to) = (Arc::clone(&node.cluster), Arc::clone(&node.silent), Arc::clone(to));
        let (ping, home, mut view) = (self.ping(), Arc::clone(&self.at_home.tenure), node.view.clone());
        tokio::spawn(async move {
            let answers = async {
                while !matches!(timeout(SILENCE, cluster.call(&to, ping.clone())).await, Ok(Ok(_))) {
                    sleep(RETRY).await;
                }
            };
            tokio::select! {
                () = answers => {}
                _ = view.wait_for(|view| view.member(&to).is_none()) => {}
                () = home.leaves() => {}
            }
            silent.lock().remove(&to);
        });
    }

    fn ping(&self) -> Bytes {
        // Without a version, the node has nothing to catch up with.
        let header = Header { version: 0, traceparent: None, ..self.header(Ping::NAME, None) };
        wire::request(&header, &Ping {}).unwrap_or_default()
    }
}

/// Waits until the node `to` has ended, or has not owned `shard` for a moment. The last answers of an owner may arrive
/// after it has given the shard away.
async fn until_replaced(node: &Node, to: &str, shard: Option<u32>) {
    let is_gone = |view: &Arc<View>| match shard {
        Some(shard) => view.owner(shard).is_none_or(|owner| *owner.id != *to),
        None => view.member(to).is_none(),
    };
    let mut view = node.view.clone();
    while view.wait_for(is_gone).await.is_ok() {
        sleep(PING_PAUSE).await;
        if is_gone(&view.borrow()) {
            return;
        }
    }
}
