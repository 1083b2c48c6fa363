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
              description: "Run `narad log verify` on the data directory; docs/troubleshooting.md says what to do."
      - {eval_time: 40m, alertname: NaradDamage}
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
