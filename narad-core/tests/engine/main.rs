//! The tests of the engine that can share a process. As one binary, they compile their helpers once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "a test")]

#[path = "../common/mod.rs"]
mod common;
#[path = "../common/disk.rs"]
mod disk;
#[path = "../common/keyed.rs"]
mod keyed;
#[path = "../common/model.rs"]
mod model;
#[path = "../common/needed.rs"]
mod needed;
#[path = "../store_support/mod.rs"]
mod store_support;
#[path = "../common/threads.rs"]
mod threads;
#[path = "../common/write_path.rs"]
mod write_path;
#[path = "../common/written.rs"]
mod written;

mod cm_03_every_fault;
mod cm_04_group_commit;
mod cm_commit;
mod codec_maintain;
mod codecs_in_use;
mod conformance;
mod cp_50_trim;
mod cp_51_truncate;
mod cp_52_commit_at;
mod cp_damage;
mod cp_format;
mod cp_histories;
mod cp_pass;
mod cp_races;
mod cp_store;
mod cp_versions;
mod cs_07_details;
mod ct_01_commit_time;
mod durability_table;
mod field_clock;
mod field_passing_faults;
mod field_state_files;
mod field_topics;
mod fm_codecs;
mod golden;
mod hw_no_step_is_idle;
mod hw_no_sync_is_idle;
mod hw_watermark;
mod in_04_directories;
mod lf_01_lying_disk;
mod log_lock;
mod metrics;
mod ms_61_offset_at;
mod plugin_dir;
mod po_poison;
mod rc_01_open;
mod rc_02_torn_tail;
mod rc_03_two_damages;
mod rc_04_any_damage;
mod rc_04_inner_frames;
mod rc_04_linear;
mod rc_04_one_damaged_frame;
mod rc_04_power_loss_inner_frames;
mod rc_05_sealed_damage;
mod rc_06_offsets_never_step_back;
mod rc_07_arbitrary_bytes;
mod rd_06_stored_index;
mod rd_parts;
mod rd_reads;
mod rd_records;
mod rd_scans;
mod recovery_gives_way;
mod registry;
mod rt_02_reaper;
mod rt_04_unlink;
mod rt_06_codec_in_place;
mod rt_07_cold_walk;
mod rt_sweep;
mod sg_03_roll_age;
mod sg_07_preallocation;
mod sg_roll;
mod sh_03_missing_partitions;
mod sim_disk;
mod st_06_idle_files;
mod st_06_store_descriptors;
mod store_alone;
mod store_background;
mod store_consumer_state;
mod store_directories;
mod store_lock;
mod store_logs;
mod store_no_sync_is_idle;
mod store_retention;
mod store_slow_disk;
mod store_snapshot;
mod wk_announcements;
mod wr_02_sync_policy;
mod wr_03_timers;
mod wr_drain;
mod wr_full_disk;
