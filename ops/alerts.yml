# Prometheus alert rules for narad. Each alert says what to check; docs/operate/observability.md explains how.
groups:
  - name: narad
    rules:
      # While a broker cannot be scraped, no other alert here can fire. docs/operate/observability.md defines the job.
      - alert: NaradDown
        expr: up{job="narad"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "It is down, hangs or cannot be reached. Its log ends with the reason."
      - alert: NaradProduceLogFailed
        expr: narad_ingress_wal_failed == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} takes no messages"
          description: "The disk is full, or the journal cannot be written. /readyz names the error."
      - alert: NaradDiskAlmostFull
        expr: narad_data_dir_available_bytes < 2 * 1024 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has less than 2 GiB left on the data directory's disk"
          description: "Produces are refused when it is full. Shorten the retention of the topics that narad_topic_bytes names."
      # With a bucket, an fsync includes a write to it. NaradBucketSlow watches those brokers.
      - alert: NaradFsyncSlow
        expr: |
          histogram_quantile(0.99, sum by (instance, le) (rate(narad_storage_fsync_duration_seconds_bucket[5m]))) > 0.25
            unless on (instance) narad_bucket_kept_bytes
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: one fsync in a hundred takes more than 250 ms"
          description: "Each produce waits for one fsync."
      - alert: NaradBacklogGrows
        expr: narad_ingress_dispatch_backlog_records > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the journal keeps messages for a stuck partition"
          description: "A partition fails; /readyz names it."
      - alert: NaradConsumersBehind
        expr: narad_oldest_unconsumed_message_age_seconds > 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }}/{{ $labels.partition }} is an hour behind"
          description: "Its oldest message that is not acked is {{ $value | humanizeDuration }} old."
      - alert: NaradMessagesLostToRetention
        expr: increase(narad_consumer_dropped_messages[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }}/{{ $labels.partition }}: retention deleted messages that were not acked"
      - alert: NaradGroupBehind
        expr: narad_group_oldest_unconsumed_message_age_seconds > 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} of {{ $labels.topic }} is an hour behind"
          description: "Its oldest message that is not acked is {{ $value | humanizeDuration }} old."
      - alert: NaradGroupLostToRetention
        expr: delta(narad_group_dropped_messages[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Retention deleted messages that group {{ $labels.group }} of {{ $labels.topic }} had not acked"
      - alert: NaradGroupLagUnknown
        expr: narad_group_inflight_size unless narad_group_lag_messages
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The lag of group {{ $labels.group }} of {{ $labels.topic }} is not known"
          description: "The files of a partition cannot be read, or do not say where it ends. `narad topic info` looks at them."
      - alert: NaradTransactionOpen
        # Longer than the default of kafka.max_transaction_timeout, and than the wait for a lost coordinator.
        expr: narad_open_transaction_age_seconds > 1200
        labels: {severity: warning}
        annotations:
          summary: "An open transaction holds the readers of {{ $labels.topic }}/{{ $labels.partition }}"
          description: "docs/operate/troubleshooting.md says how to end it."
      - alert: NaradChildLate
        expr: narad_fanout_due_lag_seconds > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.child }} does not get the messages of {{ $labels.parent }}"
      # A series starts with its first error, so `increase` does not see that one.
      - alert: NaradDamage
        expr: |
          increase(narad_errors_total{component=~"storage|reader",kind=~"damage|fsync_poisoned"}[15m]) > 0
          or narad_errors_total{component=~"storage|reader",kind=~"damage|fsync_poisoned"}
            unless narad_errors_total{component=~"storage|reader",kind=~"damage|fsync_poisoned"} offset 15m
          or increase(narad_consumer_corrupt_skipped_total[15m]) > 0
          or increase(narad_group_corrupt_skipped_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the disk fails or has damaged messages"
          description: "Run `narad log verify` on the data directory; docs/operate/troubleshooting.md says what to do."
      - alert: NaradBucketAway
        expr: narad_bucket_away_seconds > 30
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} gets no answer from its bucket, and accepts no messages for topics in it"
      - alert: NaradCertificateExpires
        expr: >-
          narad_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
          or narad_sqs_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
          or narad_kafka_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
          or narad_cluster_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The TLS certificate of {{ $labels.instance }} expires within a week"
          description: "Replace its files. If they are new, the broker's log says why it does not use them."
      - alert: NaradBucketSlow
        expr: rate(narad_bucket_write_seconds_total[5m]) / rate(narad_bucket_writes_total[5m]) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a write to the bucket takes more than a second"
      - alert: NaradBucketCheckpointOld
        expr: narad_bucket_checkpoint_age_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} completes no checkpoint in its bucket"
          description: "The bucket grows, and the next start can take longer. /readyz has the reason."
      - alert: NaradBucketRepairs
        # A start repairs files before the first scrape.
        expr: increase(narad_bucket_repairs_total[1h]) > 0 or (narad_bucket_repairs_total > 0 unless narad_bucket_repairs_total offset 1h)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has repaired local files from its bucket"
          description: "Nothing is lost, but the disk may be failing. The log names the files."
      - alert: NaradShardWithoutOwner
        expr: narad_cluster_shards_without_owner > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} sees shards that no node owns, so their partitions are not served"
      - alert: NaradEtcdAway
        expr: narad_cluster_etcd_away_seconds > 60
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach etcd or write to it, and can take no shard over"
          description: "/readyz has the reason."
      - alert: NaradLeaderAway
        expr: narad_cluster_metadata_age_seconds > 60
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not reach the leader, and goes on with old topics and users"
      - alert: NaradShardsChangeOften
        expr: increase(narad_cluster_shard_open_seconds_count{how="takeover"}[1h]) > 20
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps taking shards over: nodes die, or lose their leases in etcd"
      - alert: NaradMoveBlocked
        expr: max(avg_over_time(narad_cluster_moves{state="blocked"}[10m])) > 0.8
        labels: {severity: warning}
        annotations:
          summary: "A move of a partition keeps failing; `narad cluster moves` says why"
      - alert: NaradQuarantined
        expr: narad_quarantined_copies > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has set {{ $value }} directories of topics aside"
          description: "`narad topic adopt` lists them."
      - alert: NaradPluginFails
        expr: increase(narad_plugin_errors_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} plugin {{ $labels.plugin }} fails in {{ $labels.operation }}"
      - alert: NaradReaperRestarts
        expr: increase(narad_reaper_restarts[1h]) > 0 or increase(narad_cold_retention_panics_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: retention hangs or panics"
      - alert: NaradServerErrors
        expr: |
          sum by (instance, route) (rate(narad_http_requests_total{status=~"5.."}[5m]))
            / sum by (instance, route) (rate(narad_http_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: more than 5% of {{ $labels.route }} fail"
