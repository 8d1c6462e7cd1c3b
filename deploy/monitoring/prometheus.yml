# Example for Prometheus. Check it with `promtool check config prometheus.yml`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

# In the folder of this file.
rule_files:
  - recording.rules.yml
  - alerts.rules.yml
  # Only if Muster has no receiver for the incidents of clusters:
  # - optional/incidents.rules.yml

scrape_configs:
  # One job for each group of replicas: the rules aggregate by `job`.
  - job_name: muster
    static_configs:
      - targets: ["a.example:31656", "b.example:31656", "c.example:31656"]

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["alertmanager.example:9093"]
