//! What a queue of SQS is in the broker: a topic, with SQS's own attributes and its tags in the topic's table.

mod declared;
mod edit;
mod policies;
mod view;

pub use self::declared::queue_rules;
pub(crate) use self::{
    edit::{Edit, check_name},
    policies::name_in_arn,
    view::{ACCOUNT, DELAY, MAX_SIZE, Queue, TAG, VISIBILITY, WAIT, check_attribute_name},
};
