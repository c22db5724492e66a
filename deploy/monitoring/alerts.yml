# Prometheus alerts for a scrape job named "starling". Runbooks are in docs/operate/monitoring.md.
groups:
  - name: starling
    rules:
      - alert: StarlingDown
        expr: up{job="starling"} == 0 or starling_responsive == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is down or not responding"
          runbook: docs/operate/monitoring.md#starlingdown
      - alert: StarlingIsolated
        expr: >-
          (starling_members{state="alive"} == 0
          or (starling_members{state="alive"} and ignoring (state) starling_peers_connected == 0))
          and ignoring (state) sum without (state) (starling_members{state!="left"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach any other member"
          runbook: docs/operate/monitoring.md#starlingisolated
      - alert: StarlingMembersAway
        expr: >-
          max by (job) (starling_members{state="away"}
          and ignoring (state) starling_members{state="alive"} > 0) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Members of the fleet are unreachable"
          runbook: docs/operate/monitoring.md#starlingmembersaway
      - alert: StarlingHostsStopped
        expr: max by (job) (starling_hosts_stopped) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Hosts have shut down and not returned"
          runbook: docs/operate/monitoring.md#starlinghostsstopped
      # If the target has a label `host`, Prometheus renames the metric's own.
      - alert: StarlingHostSilent
        expr: min by (job, host, key) (label_replace(starling_host_silent_seconds, "host", "$1", "exported_host", "(.+)")) > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.host }} has been silent for over an hour"
          runbook: docs/operate/monitoring.md#starlinghostsilent
      - alert: StarlingReplicationLag
        expr: starling_replication_lag_changes > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not catching up"
          runbook: docs/operate/monitoring.md#starlingreplicationlag
      - alert: StarlingSiteBehind
        expr: max by (job) (starling_warnings{code=~"falling-behind|cannot-sync"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A host is connected, but does not catch up"
          runbook: docs/operate/monitoring.md#starlingsitebehind
      - alert: StarlingWritesFailing
        expr: starling_warnings{code=~"no-room|space-full|store-fault"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot store writes"
          runbook: docs/operate/monitoring.md#starlingwritesfailing
      - alert: StarlingStorageLow
        expr: starling_warnings{code=~"low-room|space-filling|log-filling"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of storage"
          runbook: docs/operate/monitoring.md#starlingstoragelow
      - alert: StarlingMemoryLow
        expr: starling_warnings{code="low-memory"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not fit in its memory limit"
          runbook: docs/operate/monitoring.md#starlingmemorylow
      - alert: StarlingIntegrity
        expr: starling_warnings{code=~"fork|diverged|same-identity"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found a cloned key or inconsistent history"
          runbook: docs/operate/monitoring.md#starlingintegrity
      - alert: StarlingCertificateInvalid
        expr: starling_warnings{code="certificate-invalid"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} serves a TLS certificate that has expired or is not valid yet"
          runbook: docs/operate/monitoring.md#starlingcertificateinvalid
      - alert: StarlingCertificateRenewal
        expr: starling_warnings{code=~"certificate-expiring|certificate-not-reloaded"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} needs a new TLS certificate ({{ $labels.code }})"
          runbook: docs/operate/monitoring.md#starlingcertificaterenewal
      - alert: StarlingNotJoined
        expr: starling_warnings{code=~"not-joined|revoked|bad-bootstrap"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not a member of its space"
          runbook: docs/operate/monitoring.md#starlingnotjoined
      - alert: StarlingRecoveryNeeded
        expr: starling_warnings{code=~"hidden-changes|late-changes|struck|prune-refused|partly-rotated|prune-invalid|prune-differs|prune-withdrawn"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }} after a removal, a fork or a prune"
          runbook: docs/operate/monitoring.md#starlingrecoveryneeded
      - alert: StarlingNotForgetting
        expr: starling_warnings{code=~"no-keeper|keeper-not-joined|keeper-away|erase-pending|erasure-waits|expiry-waits"} > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps data that should be gone ({{ $labels.code }})"
          runbook: docs/operate/monitoring.md#starlingnotforgetting
      - alert: StarlingNotSynced
        expr: starling_warnings{code="not-synced"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not synced since it joined or was restored"
          runbook: docs/operate/monitoring.md#starlingnotsynced
