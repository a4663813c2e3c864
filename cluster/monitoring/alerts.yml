# Prometheus alerting rules for Falcon. They expect the scrape job to be called "falcon".
groups:
  - name: falcon
    rules:
      - alert: FalconVMDown
        expr: |
          max by (vm) (falcon_serving) == 0
          unless on (vm) falcon_health{state="STOPPED"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.vm }} is not served by any replica that Prometheus reaches.'
          remedy: falcon health /var/lib/falcon/{{ $labels.vm }}

      - alert: FalconHealthUnknown
        expr: |
          max by (vm) (max_over_time(falcon_serving[1d]))
          unless on (vm) falcon_serving
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'No replica of {{ $labels.vm }} can be scraped.'
          remedy: falcon health /var/lib/falcon/{{ $labels.vm }}

      # A VM with one replica is unprotected by design.
      - alert: FalconUnprotected
        expr: |
          max by (vm) (falcon_health{state="UNPROTECTED"}) == 1
          and on (vm) falcon_failures_designed > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.vm }} tolerates no host failure.'
          remedy: falcon health /var/lib/falcon/{{ $labels.vm }}

      - alert: FalconDegraded
        expr: max by (vm) (falcon_health{state="DEGRADED"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.vm }} tolerates fewer host failures than designed.'
          remedy: falcon health /var/lib/falcon/{{ $labels.vm }}

      - alert: FalconDisksDiffer
        expr: max by (vm) (falcon_disks_differ) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'The disks of the replicas of {{ $labels.vm }} differ.'
          remedy: falcon verify /var/lib/falcon/{{ $labels.vm }} --disks

      - alert: FalconScrubFailing
        expr: max by (vm) (falcon_scrub_failing) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The scrub of the disks of {{ $labels.vm }} is overdue, or has found damage on every server.'
          remedy: falcon health /var/lib/falcon/{{ $labels.vm }}

      - alert: FalconMemberFaulty
        expr: max by (vm, member) (falcon_member_standing{standing=~"faulty|incompatible"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.member }} of {{ $labels.vm }} is not eligible for failover.'
          remedy: falcon status /var/lib/falcon/{{ $labels.vm }}

      - alert: FalconReplicaDown
        expr: up{job="falcon"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The replica at {{ $labels.instance }} cannot be scraped.'
          remedy: systemctl status 'falcond@*'

      - alert: FalconFrequentElections
        expr: sum by (vm) (increase(falcon_elections_won_total{cause=~"timeout|regained"}[15m])) > 3
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.vm }} has had more than 3 unplanned elections in 15 minutes.'
          remedy: falcon events /var/lib/falcon/{{ $labels.vm }} --since 30m

      # After a false alarm the lease grows, and later elections are rarer. The cause remains.
      - alert: FalconDetectionSlowed
        expr: max by (vm) (falcon_lease_seconds / falcon_lease_configured_seconds) > 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: 'Stalls of its hosts have kept failure detection of {{ $labels.vm }} slow for 30 minutes.'
          remedy: falcon doctor /var/lib/falcon/{{ $labels.vm }}

      # A periodic checkpoint yields to one that output waits for. That is no fault.
      - alert: FalconResyncFailing
        expr: sum by (vm) (increase(falcon_resyncs_total{result="aborted", reason!="periodic"}[15m])) > 10
        labels:
          severity: warning
        annotations:
          summary: 'More than 10 resyncs of {{ $labels.vm }} were aborted in 15 minutes.'
          remedy: falcon events /var/lib/falcon/{{ $labels.vm }} --since 30m

      # Output that never leaves is in no bucket of the histogram.
      - alert: FalconOutputDelayed
        expr: |
          histogram_quantile(0.99, sum by (vm, le) (rate(falcon_output_hold_seconds_bucket[5m]))) > 1
          or max by (vm) (falcon_output_oldest_held_seconds and falcon_serving == 1) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Output of {{ $labels.vm }} is held for more than a second.'
          remedy: falcon status /var/lib/falcon/{{ $labels.vm }}

      # A replica that is cut off has old news, so one that knows better counts.
      - alert: FalconBackupFailing
        expr: max by (vm) (falcon_backup_schedule{state="ok"}) == 0 or min by (vm) (falcon_backup_warning) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'The scheduled backup of {{ $labels.vm }} fails, is overdue or has a warning.'
          remedy: falcon schedule /var/lib/falcon/{{ $labels.vm }}

      - alert: FalconStandbyLagging
        expr: max by (vm) (falcon_standby_lag_seconds) > 900 or max by (vm) (falcon_standby_failing) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The standby {{ $labels.vm }} lags by over 15 minutes, or its updates fail.'
          remedy: falcon standby {{ $labels.vm }}

      - alert: FalconStandbyUnknown
        expr: |
          max by (vm) (max_over_time(falcon_standby_failing[1d]))
          unless on (vm) falcon_standby_failing
          unless on (vm) falcon_serving
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The command that updates the standby {{ $labels.vm }} cannot be scraped.'
          remedy: falcon status {{ $labels.vm }}

      - alert: FalconFleetHostFailed
        expr: |
          sum by (vm) (falcon_fleet_hosts{state=~"Suspect|Checking|Degraded|Recovering|Recovered|Fencing|Fenced"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'Hosts of the fleet {{ $labels.vm }} have failed or are suspected: {{ $value }}.'
          remedy: falcon host list --fleet /var/lib/falcon/{{ $labels.vm }}

      - alert: FalconFleetBlocked
        expr: max by (vm) (falcon_fleet_blocked_vms) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The fleet {{ $labels.vm }} cannot restore the protection of some VMs: {{ $value }}.'
          remedy: falcon vm list --fleet /var/lib/falcon/{{ $labels.vm }}
