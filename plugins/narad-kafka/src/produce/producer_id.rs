//! InitProducerId. Ids are random, so nodes need not agree on them and nothing is stored.

use kafka_protocol::{
    ResponseError,
    messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId},
};

use crate::context::Context;

/// A producer that asks again gets a new id, as in Kafka without a transactional id.
pub(crate) async fn init_producer_id(_: &Context, request: InitProducerIdRequest) -> InitProducerIdResponse {
    let refusal = match request.transactional_id {
        None => {
            let id = ProducerId(rand::random::<i64>() & i64::MAX);
            return InitProducerIdResponse::default().with_producer_id(id).with_producer_epoch(0);
        }
        Some(id) if id.is_empty() => ResponseError::InvalidRequest,
        // Clients do not try again after this error.
        Some(_) => ResponseError::TransactionalIdAuthorizationFailed,
    };
    InitProducerIdResponse::default()
        .with_error_code(refusal.code())
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1)
}
