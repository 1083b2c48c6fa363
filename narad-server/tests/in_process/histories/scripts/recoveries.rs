//! Crashes, backups, restores, losses and wrong keys.

use std::time::Duration;

use narad_server::broker::{GroupStart, NewTopic};
use serde_json::json;

use super::setup::{ON_A_DISK, WITH_A_BUCKET};
use crate::histories::{
    clients::GROUPS,
    history::History,
    lost_end::Marks,
    machine::Shape,
    model::{DEFAULT, ORDERS},
    operators::settings,
    run, run_on,
};

impl History {
    /// Stores an encrypted message in `orders`, and then gives the topic a codec without keys.
    async fn encrypt_one_message(&mut self) {
        self.make_orders_plain().await;
        for (codec, is_encrypted) in [(self.machine.aead(), true), ("zstd".into(), false)] {
            self.edit(ORDERS, json!({"codec": codec})).await.unwrap();
            self.model.topic(ORDERS).is_encrypted = is_encrypted;
            self.produce_of("a").await;
        }
    }
}

#[test]
fn the_first_idempotency_key_of_a_local_topic_survives_a_crash() {
    run(WITH_A_BUCKET, async |history| {
        history.make_orders_local().await;
        history.produce().await;
        history.catch_up().await;
        history.produce_with_a_key().await;

        history.crash().await;

        history.resend().await;
    });
}

#[test]
fn idempotency_keys_work_after_a_restore_to_a_new_bucket() {
    run(WITH_A_BUCKET, async |history| {
        history.make_orders_local().await;
        history.produce_with_a_key().await;
        history.back_up().await;

        history.restore_all().await;

        history.resend().await;
        history.produce_with_a_key().await;
    });
}

#[test]
fn a_topic_is_backed_up_before_and_after_its_move_to_the_bucket() {
    run(WITH_A_BUCKET, async |history| {
        history.make_orders_local().await;
        history.produce_with_a_key().await;
        history.back_up().await;

        history.edit(ORDERS, json!({"durability": "shared"})).await.unwrap();

        history.back_up().await;
    });
}

#[test]
fn a_crash_right_after_the_move_to_the_bucket_repeats_no_local_message() {
    run(WITH_A_BUCKET, async |history| {
        history.make_orders_local().await;
        let ids = [(); 3].map(|()| history.compose(Duration::ZERO, false));
        history.send(&ids).await;
        history.catch_up().await;
        history.edit(ORDERS, json!({"durability": "shared"})).await.unwrap();
        history.model.topic(ORDERS).is_local = false;

        history.machine.crash_keeping_the_disk().await;

        history.recover_from_crash().await;
    });
}

#[test]
fn the_metrics_forget_the_acks_that_a_restore_has_undone() {
    run(ON_A_DISK, async |history| {
        history.produce_with_a_key().await;
        history.back_up().await;
        history.drain(ORDERS, DEFAULT).await;
        history.restart().await;
        history.check_figures().await;

        history.restore_orders().await;

        history.check_figures().await;
    });
}

#[test]
fn a_loss_is_noticed_in_a_topic_that_was_restored_without_messages() {
    run(ON_A_DISK, async |history| {
        history.back_up().await;
        history.restore_orders().await;
        history.produce_with_a_key().await;

        history.lose_partition().await;
    });
}

#[test]
fn a_start_with_wrong_keys_leaves_no_trace_in_any_shard() {
    for shape in [Shape::Shards, Shape::Nodes] {
        run_on(shape, ON_A_DISK, async |history| {
            while !history.model.topics[ORDERS].is_encrypted {
                history.delete_topic(ORDERS).await;
                history.create_topic(ORDERS).await;
            }

            history.try_wrong_keys().await;

            history.produce().await;
            history.try_wrong_keys().await;
        });
    }
}

#[test]
fn a_local_topic_that_is_restored_under_the_name_of_an_empty_one_survives_a_restart() {
    run(WITH_A_BUCKET, async |history| {
        history.make_orders_local().await;
        history.produce_with_a_key().await;
        history.back_up().await;
        history.delete_topic(ORDERS).await;
        // Without groups, the topic has no directory.
        let session = history.machine.session();
        let settings = settings(json!({"durability": "local"}));
        session
            .create_topic(NewTopic {
                name: ORDERS.to_owned(),
                settings,
                spread: Some(true),
                ..NewTopic::default()
            })
            .await
            .unwrap();

        history.restore_orders().await;

        history.restart().await;
        history.check_figures().await;
    });
}

#[test]
fn a_repeat_stores_the_message_that_a_restore_has_undone() {
    run(ON_A_DISK, async |history| {
        history.produce_with_a_key().await;
        history.back_up().await;
        history.produce_with_a_key().await;

        history.restore_orders().await;

        history.resend().await;
    });
}

#[test]
fn a_message_at_a_reused_offset_is_new_for_the_group_and_the_child() {
    run(ON_A_DISK, async |history| {
        history.make_orders_plain().await;
        history.produce_with_a_key().await;
        history.produce_with_a_key().await;
        history.consume(ORDERS, DEFAULT, 10).await;

        history.lose_end_of_log(Marks::Lost).await;

        history.drain(ORDERS, DEFAULT).await;
    });
}

#[test]
fn a_message_behind_a_lost_end_reaches_the_group_and_the_child() {
    run(ON_A_DISK, async |history| {
        history.make_orders_plain().await;
        history.produce_with_a_key().await;
        history.restart().await;
        history.produce_with_a_key().await;
        history.consume(ORDERS, DEFAULT, 10).await;

        history.lose_end_of_log(Marks::Kept).await;

        assert_eq!(history.model.topics[ORDERS].damaged_offsets, 1);
        history.drain(ORDERS, DEFAULT).await;
    });
}

#[test]
fn a_message_at_a_reused_offset_inherits_neither_deliveries_nor_an_ack() {
    for is_acked in [false, true] {
        run(ON_A_DISK, async |history| {
            history.make_orders_plain().await;
            history.produce_with_a_key().await;
            history.produce_with_a_key().await;
            for _ in 0..3 {
                history.consume(ORDERS, DEFAULT, 10).await;
                history.pass(Duration::from_secs(60)).await;
            }
            if is_acked {
                history.drain(ORDERS, DEFAULT).await;
            }

            history.restart_without_last_frame(0, Marks::Lost).await;
            history.produce_with_a_key().await;
            history.restart().await;

            history.drain(ORDERS, DEFAULT).await;
        });
    }
}

#[test]
fn the_messages_of_a_former_codec_need_their_key_at_a_change_and_at_a_start() {
    run(ON_A_DISK, async |history| {
        history.encrypt_one_message().await;

        history.try_wrong_keys().await;
    });
}

#[test]
fn a_restore_finds_the_encrypted_messages_of_a_former_codec() {
    run(ON_A_DISK, async |history| {
        history.encrypt_one_message().await;
        history.back_up().await;

        history.restore_orders().await;
    });
}

#[test]
fn a_restore_tells_a_damaged_linked_segment_from_a_whole_one() {
    run(ON_A_DISK, async |history| {
        history.machine.link_backups();
        history.restart().await;
        history.make_orders_plain().await;
        history.fill_two_segments().await;

        history.back_up().await;

        let (url, _) = history.backup.as_ref().unwrap();
        assert!(history.machine.names_damaged_link(url), "a restore takes a damaged segment in silence");
        history.restore_all().await;
    });
}

#[test]
fn the_lag_of_a_named_group_is_unknown_until_a_loss_is_accepted() {
    run(ON_A_DISK, async |history| {
        history.make_orders_plain().await;
        history.create_group(ORDERS, GROUPS[0], GroupStart::Earliest).await;
        history.produce_with_a_key().await;

        history.lose_partition().await;

        history.check_figures().await;
    });
}
