# promtool test rules longspan.test.yml

rule_files: [longspan.rules.yml]
evaluation_interval: 15s

tests:
  - name: a healthy backbone fires no alerts
    interval: 15s
    input_series:
      - { series: 'up{job="longspan",instance="relay:9090",node="sg-relay-1",role="relay"}', values: '1x480' }
      - { series: 'longspan_leader{instance="first:9090"}', values: '1x480' }
      - { series: 'longspan_leader{instance="second:9090"}', values: '0x480' }
      - { series: 'longspan_store_up{instance="first:9090"}', values: '1x480' }
      - { series: 'longspan_store_up{instance="second:9090"}', values: '0x480' }
      - { series: 'longspan_nodes{instance="first:9090",role="relay"}', values: '3x480' }
      - { series: 'longspan_placement_groups_reduced{instance="first:9090"}', values: '0x480' }
      - { series: 'longspan_placement_groups_stopped{instance="first:9090"}', values: '0x480' }
      - { series: 'longspan_link_up{from="a",to="b",net="public"}', values: '1x480' }
      - { series: 'longspan_link_loss_ratio{from="a",to="b",net="public"}', values: '0.001x480' }
      - { series: 'longspan_link_state{from="a",to="b",net="public",state="congested"}', values: '0x470 1x2 0x8' }
      - { series: 'longspan_link_tcp{from="a",to="b",net="public"}', values: '0x480' }
      - { series: 'longspan_config_age_seconds{instance="relay:9090"}', values: '2x480' }
      - { series: 'longspan_cert_expiry_seconds{instance="relay:9090"}', values: '530000x480' }
      - { series: 'longspan_log_disk_up{instance="relay:9090"}', values: '1x480' }
      - { series: 'longspan_tracks_shed_total{instance="relay:9090"}', values: '7x480' }
      - { series: 'longspan_overloaded{instance="edge:9090"}', values: '0x470 1x1 0x8' }
      - { series: 'longspan_public_cert_expiry_seconds{instance="edge:9090"}', values: '2500000x480' }
      - { series: 'longspan_clock_offset_seconds{instance="edge:9090"}', values: '-4.9x480' }
      # Video that is a little late, and no audio at all.
      - { series: 'longspan_delivery_seconds_total{instance="edge:9090",kind="video",result="on_time"}', values: '0+97x480' }
      - { series: 'longspan_delivery_seconds_total{instance="edge:9090",kind="video",result="late"}', values: '0+3x480' }
      - { series: 'longspan_delivery_seconds_total{instance="edge:9090",kind="audio",result="on_time"}', values: '0x480' }
      # Invalid tokens and duplicate frames.
      - { series: 'longspan_rejected_total{instance="edge:9090",reason="token_invalid"}', values: '0+9x480' }
      - { series: 'longspan_frames_dropped_total{instance="edge:9090",reason="duplicate"}', values: '0+900x480' }
    promql_expr_test:
      - { expr: 'count(ALERTS) or vector(0)', eval_time: 2h, exp_samples: [{ labels: '{}', value: 0 }] }

  - name: a node that stops, and one that disappears from the list
    interval: 15s
    input_series:
      - { series: 'longspan_leader', values: '1x480' }
      - { series: 'up{job="longspan",instance="e:9090",node="sg-edge-1",role="edge"}', values: '1x20 0x20' }
      - { series: 'up{job="longspan",instance="r:9090",node="sg-relay-1",role="relay"}', values: '1x20 stale' }
    alert_rule_test:
      - { alertname: LongspanNodeDown, eval_time: 5m }
      - alertname: LongspanNodeDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: critical, job: longspan, instance: 'e:9090', node: sg-edge-1, role: edge }
            exp_annotations:
              summary: edge sg-edge-1 is down
              <<: &down
                description: Check the process, its log and the host. Traffic has failed over to other nodes.
                runbook: docs/operator/troubleshooting.md#a-node-does-not-respond
          - exp_labels: { severity: critical, job: longspan, instance: 'r:9090', node: sg-relay-1, role: relay }
            exp_annotations: { summary: relay sg-relay-1 is down, <<: *down }
      # Removed permanently.
      - { alertname: LongspanNodeDown, eval_time: 80m }

  - name: links
    interval: 15s
    input_series:
      - { series: 'longspan_link_up{from="a",to="b",net="public"}', values: '1x20 0x40 1x40' }
      - { series: 'longspan_link_up{from="b",to="a",net="public"}', values: '1x100' }
    promql_expr_test:
      - expr: &links 'count by (alertname, from) (ALERTS{alertstate="firing",alertname=~"LongspanLink.*"})'
        eval_time: 7m
        exp_samples: [{ labels: '{alertname="LongspanLinkDown",from="a"}', value: 1 }]
      - expr: *links
        eval_time: 20m
        exp_samples: []

  - name: link states
    interval: 15s
    input_series:
      - { series: 'longspan_link_up{from="a"}', values: '1x60' }
      - { series: 'longspan_link_loss_ratio{from="a"}', values: '0.05x60' }
      - { series: 'longspan_link_state{from="a",state="lossy"}', values: '1x60' }
      - { series: 'longspan_link_state{from="b",state="congested"}', values: '1x9 0x4 1x9 0x4 1x9 0x4 1x15' }
      - { series: 'longspan_link_state{from="c",state="policed"}', values: '1x60' }
      - { series: 'longspan_link_tcp{from="d"}', values: '1x60' }
    promql_expr_test:
      - { expr: *links, eval_time: 4m }
      - expr: *links
        eval_time: 14m
        exp_samples:
          - { labels: '{alertname="LongspanLinkLossy",from="a"}', value: 1 }
          - { labels: '{alertname="LongspanLinkCongested",from="b"}', value: 1 }
          - { labels: '{alertname="LongspanLinkPoliced",from="c"}', value: 1 }
          - { labels: '{alertname="LongspanLinkUsesTcp",from="d"}', value: 1 }

  - name: no leader
    interval: 15s
    input_series:
      - { series: 'longspan_leader{instance="first:9090"}', values: '1x20 stale' }
      - { series: 'longspan_leader{instance="second:9090"}', values: '0x22 1x4 0x40' }
    promql_expr_test:
      - expr: &leaders 'count(ALERTS{alertstate="firing",alertname="LongspanNoLeader"}) or vector(0)'
        eval_time: 6m
        exp_samples: [{ labels: '{}', value: 0 }]
      - { expr: *leaders, eval_time: 9m, exp_samples: [{ labels: '{}', value: 1 }] }

  - name: per-process alerts
    interval: 15s
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x200' }
      - { series: 'longspan_store_up{instance="c"}', values: '0x200' }
      - { series: 'longspan_nodes{instance="c",role="relay"}', values: '3x20 2x180' }
      - { series: 'longspan_placement_groups_reduced{instance="c"}', values: '0x20 3x180' }
      - { series: 'longspan_placement_groups_stopped{instance="c"}', values: '0x20 1x180' }
      - { series: 'longspan_config_age_seconds{instance="r"}', values: '0+15x200' }
      - { series: 'longspan_cert_expiry_seconds{instance="r"}', values: '400000-15x200' }
      - { series: 'longspan_log_disk_up{instance="r"}', values: '0x200' }
      - { series: 'longspan_overloaded{instance="r"}', values: '1x200' }
      - { series: 'longspan_store_loss_unaccepted{instance="c"}', values: '1x200' }
      - { series: 'longspan_tracks_shed_total{instance="r"}', values: '0+1x200' }
      - { series: 'longspan_rejected_total{instance="e",reason="too_many_publishers"}', values: '0+1x200' }
      - { series: 'longspan_frames_dropped_total{instance="e",reason="viewer_lag"}', values: '0+60x200' }
      - { series: 'longspan_delivery_seconds_total{instance="e",kind="audio",result="on_time"}', values: '0+97x200' }
      - { series: 'longspan_delivery_seconds_total{instance="e",kind="audio",result="lost"}', values: '0+3x200' }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="LongspanCertificateExpiresSoon"}', value: 1 }
          - { labels: '{alertname="LongspanDeliveryLate"}', value: 1 }
          - { labels: '{alertname="LongspanDiskFailing"}', value: 1 }
          - { labels: '{alertname="LongspanEdgeRejecting"}', value: 1 }
          - { labels: '{alertname="LongspanFramesDropped"}', value: 1 }
          - { labels: '{alertname="LongspanOverloaded"}', value: 1 }
          - { labels: '{alertname="LongspanRoomLogReduced"}', value: 1 }
          - { labels: '{alertname="LongspanRoomLogStopped"}', value: 1 }
          - { labels: '{alertname="LongspanRoutesStale"}', value: 1 }
          - { labels: '{alertname="LongspanStoreDown"}', value: 1 }
          - { labels: '{alertname="LongspanStoreLostChanges"}', value: 1 }
          - { labels: '{alertname="LongspanTracksShed"}', value: 1 }

  - name: a store that is down is reported before the spool is full
    interval: 15s
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x80' }
      - { series: 'longspan_recordings{instance="c",state="impaired"}', values: '1x80' }
      - { series: 'longspan_recordings_failed_total{instance="c"}', values: '0x20 1x60' }
      - { series: 'longspan_recording_spool_bytes{instance="filling"}', values: '0+50000000x80' }
      - { series: 'longspan_recording_spool_free_bytes{instance="filling"}', values: '10000000000-50000000x80' }
      - { series: 'longspan_recording_spool_bytes{instance="slow"}', values: '0+5000000x80' }
      - { series: 'longspan_recording_spool_free_bytes{instance="slow"}', values: '10000000000-5000000x80' }
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="LongspanRecordingFailed",instance="c"}', value: 1 }
          - { labels: '{alertname="LongspanRecordingImpaired",instance="c"}', value: 1 }
          - { labels: '{alertname="LongspanSpoolFillingUp",instance="filling"}', value: 1 }

  - name: a limit is reported from 80 %
    interval: 15s
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x40' }
      - { series: 'longspan_limit_usage_ratio{instance="c",limit="keys"}', values: '0.79x40' }
      - { series: 'longspan_limit_usage_ratio{instance="c",limit="recordings"}', values: '0.8x40' }
    promql_expr_test:
      - expr: 'count by (alertname, limit) (ALERTS{alertstate="firing"})'
        eval_time: 9m
        exp_samples:
          - { labels: '{alertname="LongspanLimitNear",limit="recordings"}', value: 1 }

  - name: a database that stays down is reported
    interval: 15s
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x80' }
      - { series: 'longspan_database_failing{instance="c"}', values: '1x8 0x8 1x64' }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 8m
        exp_samples: []
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="LongspanDatabaseDown"}', value: 1 }

  - name: a budget is reported before tracks leave its net
    interval: 15s
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x80' }
      - { series: 'longspan_net_budget_state{instance="c",net="internet"}', values: '0x80' }
      - { series: 'longspan_net_budget_state{instance="c",net="leased"}', values: '1x40 2x40' }
    promql_expr_test:
      - expr: 'count by (alertname, net) (ALERTS{alertstate="firing"})'
        eval_time: 9m
        exp_samples:
          - { labels: '{alertname="LongspanBudgetAtRisk",net="leased"}', value: 1 }
      - expr: 'count by (alertname, net) (ALERTS{alertstate="firing"})'
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="LongspanBudgetLow",net="leased"}', value: 1 }

  - name: a backbone with two relays never had three replicas
    interval: 15s
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x200' }
      - { series: 'longspan_nodes{instance="c",role="relay"}', values: '2x200' }
      - { series: 'longspan_placement_groups_reduced{instance="c"}', values: '3x200' }
      - { series: 'longspan_placement_groups_stopped{instance="c"}', values: '0x200' }
    alert_rule_test:
      - { alertname: LongspanRoomLogReduced, eval_time: 40m }

  - name: public certificates and clocks
    interval: 15s
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x80' }
      - { series: 'longspan_public_cert_expiry_seconds{instance="renewed"}', values: '864000x80' }
      - { series: 'longspan_public_cert_expiry_seconds{instance="soon"}', values: '863999x80' }
      - { series: 'longspan_public_cert_expiry_seconds{instance="none"}', values: '0x80' }
      - { series: 'longspan_clock_offset_seconds{instance="right"}', values: '5x80' }
      - { series: 'longspan_clock_offset_seconds{instance="ahead"}', values: '5.1x80' }
      - { series: 'longspan_clock_offset_seconds{instance="behind"}', values: '-5.1x80' }
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 16m
        exp_samples:
          - { labels: '{alertname="LongspanClockOffset",instance="ahead"}', value: 1 }
          - { labels: '{alertname="LongspanClockOffset",instance="behind"}', value: 1 }
          - { labels: '{alertname="LongspanPublicCertificateExpired",instance="none"}', value: 1 }
          - { labels: '{alertname="LongspanPublicCertificateExpiresSoon",instance="none"}', value: 1 }
          - { labels: '{alertname="LongspanPublicCertificateExpiresSoon",instance="soon"}', value: 1 }

  - name: a webhook that stays down is reported, and one that restarts is not
    interval: 1m
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x30' }
      - { series: 'longspan_webhook_events_total{instance="down",result="retried"}', values: '1 6 7 7 8x4 9x4 10x4 11x4 12x4' }
      - { series: 'longspan_webhook_events_total{instance="restarted",result="retried"}', values: '1 6 7 8x27' }
    promql_expr_test:
      - expr: 'count by (alertname, instance) (max_over_time(ALERTS{alertstate="firing"}[25m]))'
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="LongspanWebhookFailing",instance="down"}', value: 1 }

  - name: a single loss is reported, also as the first value of its series, and then resolves
    interval: 1m
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x60' }
      - { series: 'longspan_recordings_incomplete_total{instance="c"}', values: '0x20 1x40' }
      - { series: 'longspan_webhook_events_total{instance="c",result="delivered"}', values: '_x20 1+9x40' }
      - { series: 'longspan_webhook_events_total{instance="c",result="dropped"}', values: '_x20 1x40' }
      - { series: 'longspan_records_lost_total{instance="e",to="disk"}', values: '0x20 9x40' }
      - { series: 'longspan_records_lost_total{instance="e",to="otlp"}', values: '_x20 9x40' }
      - { series: 'longspan_records_lost_total{instance="r",to="disk"}', values: '_x20 0x40' }
      - { series: 'longspan_usage_lost_total{instance="e"}', values: '0x20 1x40' }
    promql_expr_test:
      - expr: &losses 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="LongspanRecordingIncomplete",instance="c"}', value: 1 }
          - { labels: '{alertname="LongspanRecordsLost",instance="e"}', value: 2 }
          - { labels: '{alertname="LongspanUsageLost",instance="e"}', value: 1 }
          - { labels: '{alertname="LongspanWebhookEventsDropped",instance="c"}', value: 1 }
      - { expr: *losses, eval_time: 40m, exp_samples: [] }

  - name: a node that is cut off with a snapshot for an hour, one that is connected, and one with snapshots switched off
    interval: 1m
    input_series:
      - { series: 'longspan_leader{instance="c"}', values: '1x90' }
      - { series: 'longspan_snapshot_age_seconds{instance="cut"}', values: '0+60x90' }
      - { series: 'longspan_snapshot_remaining_seconds{instance="cut"}', values: '3600-60x60 0x30' }
      - { series: 'longspan_unrecorded_actions{instance="cut"}', values: '0x15 2x75' }
      - { series: 'longspan_snapshot_age_seconds{instance="connected"}', values: '60x90' }
      - { series: 'longspan_snapshot_remaining_seconds{instance="connected"}', values: '3540x90' }
      - { series: 'longspan_snapshot_age_seconds{instance="off"}', values: '0+60x90' }
      - { series: 'longspan_snapshot_remaining_seconds{instance="off"}', values: '0x90' }
    promql_expr_test:
      - { expr: *losses, eval_time: 29m, exp_samples: [] }
      - expr: *losses
        eval_time: 35m
        exp_samples: &cut
          - { labels: '{alertname="LongspanActionsUnrecorded",instance="cut"}', value: 1 }
          - { labels: '{alertname="LongspanSnapshotExpiring",instance="cut"}', value: 1 }
      - { expr: *losses, eval_time: 80m, exp_samples: *cut }
