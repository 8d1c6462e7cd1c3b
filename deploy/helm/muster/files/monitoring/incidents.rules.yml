# For teams without a receiver in Muster. With one, this rule would page a second time. It needs recording.rules.yml.
#
# Replace https://git.example/muster as in alerts.rules.yml.
groups:
  - name: muster-incidents
    rules:
      - alert: MusterIncidentsOpen
        expr: muster:incidents{alert=~"MusterCluster.*|Muster(Region|Fleet)Disrupted"} > 0
        annotations:
          summary: "{{ $labels.alert }}: {{ $value }} open {{ if eq $value 1.0 }}incident{{ else }}incidents{{ end }}"
          description: Run `muster incident list` for the clusters and the causes.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterincidentsopen
