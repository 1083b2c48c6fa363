//! Transactions, through the socket.

mod admin;
mod cluster;
mod coordinator;
mod failures;
mod history;
mod offsets;
mod producer;
mod records;
