# Scrapes three servers that have `[monitor]` in their server.toml, and evaluates the rules.
# Run it with `prometheus --config.file prometheus.yml`, and add your Alertmanager.
global:
  # The rules need a scrape at least every 30 s.
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - rules.yml

scrape_configs:
  - job_name: folkmoot
    static_configs:
      - targets: ["10.0.0.1:7301", "10.0.0.2:7301", "10.0.0.3:7301"]
