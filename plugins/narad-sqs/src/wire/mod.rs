//! The two protocols of SQS. Both are read into, and written from, the shapes of the JSON protocol.

mod answer;
mod form;
mod request;
mod surrogates;
mod xml;

#[cfg(test)]
mod tests;

pub(crate) use self::{
    answer::{Output, write},
    form::{byte_pairs, pairs},
    request::{Dialect, Input, TARGET, has_action_in_url, read},
    xml::is_all_text,
};
