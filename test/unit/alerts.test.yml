# For `promtool test rules`; metrics.test.ts runs it.
rule_files:
  - ../../cluster/monitoring/alerts.yml
evaluation_interval: 15s
tests:
  - name: a failover is no outage, a lost majority is, and a stopped VM is not
    interval: 15s
    input_series:
      - series: 'falcon_serving{vm="db",replica="h1"}'
        values: 1x4 stale
      - series: 'falcon_serving{vm="db",replica="h2"}'
        values: 0x5 1x10 0x20
      - series: 'falcon_serving{vm="off",replica="h1"}'
        values: 0x40
      - series: 'falcon_health{vm="off",replica="h1",state="STOPPED"}'
        values: 1x40
    alert_rule_test:
      - alertname: FalconVMDown
        eval_time: 1m15s
        exp_alerts: []
      - alertname: FalconVMDown
        eval_time: 4m
        exp_alerts: []
      - alertname: FalconVMDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: { vm: db, severity: critical }
            exp_annotations:
              summary: 'db is not served by any replica that Prometheus reaches.'
              remedy: falcon health /var/lib/falcon/db

  - name: a VM of which nothing is known does not pass for healthy
    interval: 15s
    input_series:
      - series: 'falcon_serving{vm="db",replica="h1"}'
        values: 1x4 stale
      - series: 'falcon_serving{vm="web",replica="h1"}'
        values: 1x4 stale
      - series: 'falcon_serving{vm="web",replica="h2"}'
        values: 0x400
      - series: 'up{job="falcon",instance="h1:9464"}'
        values: 1x4 0x400
      - series: 'up{job="other",instance="h1:9100"}'
        values: 0x400
    alert_rule_test:
      - alertname: FalconHealthUnknown
        eval_time: 1m
        exp_alerts: []
      - alertname: FalconHealthUnknown
        eval_time: 90m
        exp_alerts:
          - exp_labels: { vm: db, severity: critical }
            exp_annotations:
              summary: 'No replica of db can be scraped.'
              remedy: falcon health /var/lib/falcon/db
      - alertname: FalconReplicaDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: falcon, instance: 'h1:9464', severity: warning }
            exp_annotations:
              summary: 'The replica at h1:9464 cannot be scraped.'
              remedy: systemctl status 'falcond@*'

  - name: lost protection alerts across a change of primary, unless it is by design
    interval: 15s
    input_series:
      - series: 'falcon_health{vm="db",replica="h1",state="UNPROTECTED"}'
        values: 0 0 0 0 1 1 stale
      - series: 'falcon_health{vm="db",replica="h2",state="UNPROTECTED"}'
        values: _x6 1 1 0 0
      - series: 'falcon_failures_designed{vm="db",replica="h1"}'
        values: 1x5 stale
      - series: 'falcon_failures_designed{vm="db",replica="h2"}'
        values: _x6 1x4
      - series: 'falcon_health{vm="single",replica="h1",state="UNPROTECTED"}'
        values: 1x10
      - series: 'falcon_failures_designed{vm="single",replica="h1"}'
        values: 0x10
    alert_rule_test:
      - alertname: FalconUnprotected
        eval_time: 1m15s
        exp_alerts: []
      - alertname: FalconUnprotected
        eval_time: 1m30s
        exp_alerts:
          - exp_labels: { vm: db, severity: critical }
            exp_annotations:
              summary: 'db tolerates no host failure.'
              remedy: falcon health /var/lib/falcon/db
      - alertname: FalconUnprotected
        eval_time: 2m
        exp_alerts: []

  - name: disks that differ are critical until they are repaired
    interval: 15s
    input_series:
      - series: 'falcon_disks_differ{vm="db",replica="h1"}'
        values: 1x7 0x4
    alert_rule_test:
      - alertname: FalconDisksDiffer
        eval_time: 1m30s
        exp_alerts:
          - exp_labels: { vm: db, severity: critical }
            exp_annotations:
              summary: 'The disks of the replicas of db differ.'
              remedy: falcon verify /var/lib/falcon/db --disks
      - alertname: FalconDisksDiffer
        eval_time: 2m15s
        exp_alerts: []

  - name: a failing scrub warns
    interval: 15s
    input_series:
      - series: 'falcon_scrub_failing{vm="db",replica="h1"}'
        values: 1x7
    alert_rule_test:
      - alertname: FalconScrubFailing
        eval_time: 1m30s
        exp_alerts:
          - exp_labels: { vm: db, severity: warning }
            exp_annotations:
              summary: 'The scrub of the disks of db is overdue, or has found damage on every server.'
              remedy: falcon health /var/lib/falcon/db

  - name: a faulty member warns, and a spare that is out of sync does not
    interval: 15s
    input_series:
      - series: 'falcon_health{vm="db",replica="h1",state="DEGRADED"}'
        values: 1x30
      - series: 'falcon_member_standing{vm="db",replica="h1",member="h2",standing="faulty"}'
        values: 1x30
      - series: 'falcon_member_standing{vm="db",replica="h1",member="h3",standing="faulty"}'
        values: 0x30
      - series: 'falcon_member_standing{vm="db",replica="h1",member="h3",standing="out-of-sync"}'
        values: 1x30
    alert_rule_test:
      - alertname: FalconDegraded
        eval_time: 4m
        exp_alerts: []
      - alertname: FalconDegraded
        eval_time: 6m
        exp_alerts:
          - exp_labels: { vm: db, severity: warning }
            exp_annotations:
              summary: 'db tolerates fewer host failures than designed.'
              remedy: falcon health /var/lib/falcon/db
      - alertname: FalconMemberFaulty
        eval_time: 6m
        exp_alerts:
          - exp_labels: { vm: db, severity: warning, member: h2 }
            exp_annotations:
              summary: 'h2 of db is not eligible for failover.'
              remedy: falcon status /var/lib/falcon/db

  - name: a lease that stays long is reported
    interval: 1m
    input_series:
      - series: 'falcon_lease_seconds{vm="db",replica="h1"}'
        values: 0.32x40
      - series: 'falcon_lease_seconds{vm="web",replica="h1"}'
        values: 0.32x10 0.04x30
      - series: 'falcon_lease_configured_seconds{vm="db",replica="h1"}'
        values: 0.04x40
      - series: 'falcon_lease_configured_seconds{vm="web",replica="h1"}'
        values: 0.04x40
    alert_rule_test:
      - alertname: FalconDetectionSlowed
        eval_time: 29m
        exp_alerts: []
      - alertname: FalconDetectionSlowed
        eval_time: 31m
        exp_alerts:
          - exp_labels: { vm: db, severity: warning }
            exp_annotations:
              summary: 'Stalls of its hosts have kept failure detection of db slow for 30 minutes.'
              remedy: falcon doctor /var/lib/falcon/db

  - name: only unplanned elections and real failures of resyncs count
    interval: 15s
    input_series:
      - series: 'falcon_elections_won_total{vm="db",replica="h1",cause="timeout"}'
        values: 0x20 1x20 2x20
      - series: 'falcon_elections_won_total{vm="db",replica="h2",cause="regained"}'
        values: 0x20 1x20 2x20
      - series: 'falcon_elections_won_total{vm="web",replica="h1",cause="transfer"}'
        values: 0+1x60
      - series: 'falcon_resyncs_total{vm="db",replica="h1",reason="initial",result="aborted"}'
        values: 0+1x60
      - series: 'falcon_resyncs_total{vm="web",replica="h1",reason="periodic",result="aborted"}'
        values: 0+1x60
    alert_rule_test:
      - alertname: FalconFrequentElections
        eval_time: 9m
        exp_alerts: []
      - alertname: FalconFrequentElections
        eval_time: 14m
        exp_alerts:
          - exp_labels: { vm: db, severity: warning }
            exp_annotations:
              summary: 'db has had more than 3 unplanned elections in 15 minutes.'
              remedy: falcon events /var/lib/falcon/db --since 30m
      - alertname: FalconResyncFailing
        eval_time: 14m
        exp_alerts:
          - exp_labels: { vm: db, severity: warning }
            exp_annotations:
              summary: 'More than 10 resyncs of db were aborted in 15 minutes.'
              remedy: falcon events /var/lib/falcon/db --since 30m

  - name: output that is slow, or never leaves
    interval: 15s
    input_series:
      - series: 'falcon_output_hold_seconds_bucket{vm="db",replica="h1",le="0.524288"}'
        values: 0+5x40
      - series: 'falcon_output_hold_seconds_bucket{vm="db",replica="h1",le="2.097152"}'
        values: 0+10x40
      - series: 'falcon_output_hold_seconds_bucket{vm="db",replica="h1",le="+Inf"}'
        values: 0+10x40
      - series: 'falcon_output_hold_seconds_bucket{vm="fast",replica="h1",le="0.524288"}'
        values: 0+10x40
      - series: 'falcon_output_hold_seconds_bucket{vm="fast",replica="h1",le="2.097152"}'
        values: 0+10x40
      - series: 'falcon_output_hold_seconds_bucket{vm="fast",replica="h1",le="+Inf"}'
        values: 0+10x40
      - series: 'falcon_output_oldest_held_seconds{vm="stuck",replica="h1"}'
        values: 0+15x40
      - series: 'falcon_serving{vm="stuck",replica="h1"}'
        values: 1x40
    alert_rule_test:
      - alertname: FalconOutputDelayed
        eval_time: 8m
        exp_alerts:
          - exp_labels: { vm: db, severity: warning }
            exp_annotations:
              summary: 'Output of db is held for more than a second.'
              remedy: falcon status /var/lib/falcon/db
          - exp_labels: { vm: stuck, severity: warning }
            exp_annotations:
              summary: 'Output of stuck is held for more than a second.'
              remedy: falcon status /var/lib/falcon/stuck

  - name: a host that passes through the states of recovery stays one alert
    interval: 15s
    input_series:
      - series: 'falcon_fleet_hosts{vm="dc",replica="h1",state="Available"}'
        values: 4x60
      - series: 'falcon_fleet_hosts{vm="dc",replica="h1",state="Suspect"}'
        values: 1x4 0x55
      - series: 'falcon_fleet_hosts{vm="dc",replica="h1",state="Fenced"}'
        values: 0x4 1x55
      - series: 'falcon_fleet_blocked_vms{vm="dc",replica="h1"}'
        values: 2x60
    alert_rule_test:
      - alertname: FalconFleetHostFailed
        eval_time: 2m
        exp_alerts:
          - exp_labels: { vm: dc, severity: warning }
            exp_annotations:
              summary: 'Hosts of the fleet dc have failed or are suspected: 1.'
              remedy: falcon host list --fleet /var/lib/falcon/dc
      - alertname: FalconFleetBlocked
        eval_time: 9m
        exp_alerts: []
      - alertname: FalconFleetBlocked
        eval_time: 11m
        exp_alerts:
          - exp_labels: { vm: dc, severity: warning }
            exp_annotations:
              summary: 'The fleet dc cannot restore the protection of some VMs: 2.'
              remedy: falcon vm list --fleet /var/lib/falcon/dc

  - name: backups that keep failing warn, and one replica's old news does not
    interval: 1m
    input_series:
      - series: 'falcon_backup_schedule{vm="db",replica="h1",state="ok"}'
        values: 1x20 0x20
      - series: 'falcon_backup_schedule{vm="db",replica="h2",state="ok"}'
        values: 0x41
    alert_rule_test:
      - alertname: FalconBackupFailing
        eval_time: 30m
        exp_alerts: []
      - alertname: FalconBackupFailing
        eval_time: 37m
        exp_alerts:
          - exp_labels: { vm: db, severity: warning }
            exp_annotations:
              summary: 'The scheduled backup of db fails, is overdue or has a warning.'
              remedy: falcon schedule /var/lib/falcon/db

  - name: a standby warns when one host lags, and when its updater is gone without a promotion
    interval: 1m
    input_series:
      - series: 'falcon_standby_lag_seconds{vm="dr",replica="h1"}'
        values: 40x40
      - series: 'falcon_standby_lag_seconds{vm="dr",replica="h2"}'
        values: 40+60x40
      - series: 'falcon_standby_failing{vm="dr"}'
        values: 0x40 stale
      - series: 'falcon_standby_failing{vm="promoted"}'
        values: 0x10 stale
      - series: 'falcon_serving{vm="promoted",replica="h1"}'
        values: _x11 1x60
    alert_rule_test:
      - alertname: FalconStandbyLagging
        eval_time: 18m
        exp_alerts: []
      - alertname: FalconStandbyLagging
        eval_time: 22m
        exp_alerts:
          - exp_labels: { vm: dr, severity: warning }
            exp_annotations:
              summary: 'The standby dr lags by over 15 minutes, or its updates fail.'
              remedy: falcon standby dr
      - alertname: FalconStandbyUnknown
        eval_time: 40m
        exp_alerts: []
      - alertname: FalconStandbyUnknown
        eval_time: 50m
        exp_alerts:
          - exp_labels: { vm: dr, severity: warning }
            exp_annotations:
              summary: 'The command that updates the standby dr cannot be scraped.'
              remedy: falcon status dr
