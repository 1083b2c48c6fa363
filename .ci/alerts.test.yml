# Tests for ops/alerts.yml, run by `promtool test rules`: alerts must fire even if their series did not exist before.
rule_files: [../ops/alerts.yml]
evaluation_interval: 1m
tests:
  - name: the first damage is heard of, and no longer than a quarter of an hour
    interval: 1m
    input_series:
      - series: narad_errors_total{instance="a", component="storage", kind="damage"}
        values: "_x4 1x60"
    alert_rule_test:
      - {eval_time: 3m, alertname: NaradDamage}
      - eval_time: 5m
        alertname: NaradDamage
        exp_alerts:
          - exp_labels: {instance: a, component: storage, kind: damage, severity: critical}
            exp_annotations:
              summary: "a: the disk fails or has damaged messages"
              description: "Run `narad log verify` on the data directory; docs/operate/troubleshooting.md says what to do."
      - {eval_time: 40m, alertname: NaradDamage}
  - name: damage that only a fetch or a replay has met is heard of
    interval: 1m
    input_series:
      - series: narad_errors_total{instance="a", component="reader", kind="damage"}
        values: "_x4 1x60"
    alert_rule_test:
      - eval_time: 5m
        alertname: NaradDamage
        exp_alerts:
          - exp_labels: {instance: a, component: reader, kind: damage, severity: critical}
            exp_annotations:
              summary: "a: the disk fails or has damaged messages"
              description: "Run `narad log verify` on the data directory; docs/operate/troubleshooting.md says what to do."
  - name: a broker that is down is heard of after a minute
    interval: 1m
    input_series:
      - series: up{job="narad", instance="a"}
        values: "1 1 0x10"
    alert_rule_test:
      - {eval_time: 2m, alertname: NaradDown}
      - eval_time: 3m
        alertname: NaradDown
        exp_alerts:
          - exp_labels: {job: narad, instance: a, severity: critical}
            exp_annotations:
              summary: "a does not answer"
              description: "It is down, hangs or cannot be reached. Its log ends with the reason."
  - name: slow fsyncs are normal with a bucket, and an old checkpoint is not
    interval: 1m
    input_series:
      - series: narad_storage_fsync_duration_seconds_bucket{instance="a", le="0.25"}
        values: "0+60x30"
      - series: narad_storage_fsync_duration_seconds_bucket{instance="a", le="0.5"}
        values: "0+100x30"
      - series: narad_storage_fsync_duration_seconds_bucket{instance="a", le="+Inf"}
        values: "0+100x30"
      - series: narad_bucket_kept_bytes{instance="a"}
        values: "1000x30"
      - series: narad_bucket_checkpoint_age_seconds{instance="a"}
        values: "0+60x30"
    alert_rule_test:
      - {eval_time: 20m, alertname: NaradFsyncSlow}
      - {eval_time: 8m, alertname: NaradBucketCheckpointOld}
      - eval_time: 12m
        alertname: NaradBucketCheckpointOld
        exp_alerts:
          - exp_labels: {instance: a, severity: warning}
            exp_annotations:
              summary: "a completes no checkpoint in its bucket"
              description: "The bucket grows, and the next start can take longer. /readyz has the reason."
  - name: a takeover is normal, and a shard that stays without an owner is not
    interval: 1m
    input_series:
      - series: narad_cluster_shards_without_owner{instance="a"}
        values: "0 2 0 0 2x10"
    alert_rule_test:
      - {eval_time: 1m, alertname: NaradShardWithoutOwner}
      - eval_time: 5m
        alertname: NaradShardWithoutOwner
        exp_alerts:
          - exp_labels: {instance: a, severity: critical}
            exp_annotations:
              summary: "a sees shards that no node owns, so their partitions are not served"
  - name: a transaction may be open until its timeout, and no longer
    interval: 1m
    input_series:
      - series: narad_open_transaction_age_seconds{topic="t", partition="0", producer="7"}
        values: "0+60x30"
    alert_rule_test:
      - {eval_time: 17m, alertname: NaradTransactionOpen}
      - eval_time: 21m
        alertname: NaradTransactionOpen
        exp_alerts:
          - exp_labels: {topic: t, partition: "0", producer: "7", severity: warning}
            exp_annotations:
              summary: "An open transaction holds the readers of t/0"
              description: "docs/operate/troubleshooting.md says how to end it."
