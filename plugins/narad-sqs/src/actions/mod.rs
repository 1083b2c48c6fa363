//! The actions of SQS. Each takes its parameters and returns its result, both in the shapes of the JSON protocol.

mod batch;
mod context;
mod first_receives;
mod listing;
mod moves;
mod queues;
mod receive;
mod send;
mod settle;
mod table;
pub(crate) mod tags;

pub(crate) use self::{
    context::{Context, State},
    table::{Action, run},
};
