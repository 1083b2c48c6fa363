//! InitProducerId. Ids are random, so nodes need not agree on them.

use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};

use crate::{
    context::Context,
    transactions::{Producer, init_transactions},
};

/// Without a transactional id, a producer that asks again gets a new id, as in Kafka.
pub(crate) async fn init_producer_id(
    context: &Context,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let given = match &request.transactional_id {
        Some(id) => Box::pin(init_transactions(context, id, &request)).await,
        None => Ok(Producer(Producer::new_id(), 0)),
    };
    let Producer(id, epoch) = given.unwrap_or(Producer(-1, -1));
    InitProducerIdResponse::default()
        .with_error_code(given.err().map_or(0, |error| error.code()))
        .with_producer_id(ProducerId(id))
        .with_producer_epoch(epoch)
}
