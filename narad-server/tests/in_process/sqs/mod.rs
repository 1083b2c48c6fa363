//! The SQS front end, on the simulated disk and the manual clock. `.ci/sqs` tries it with clients that others wrote.

mod cluster;
mod compaction;
mod dead_letters;
mod endpoints;
mod fifo;
mod histories;
mod large_bodies;
mod markers;
mod message_check;
mod messages;
mod moves;
mod protocol;
mod queues;
mod sections;
mod security;
mod sent_on;
mod support;
mod unsent;
