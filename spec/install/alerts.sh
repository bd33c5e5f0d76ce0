#!/bin/bash
# alerts.sh PROMTOOL: checks the alert rules, and the configuration in src/manual/monitoring.md, for `make
# test-alerts`.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
"$1" check rules lua/install/alerts.yml
"$1" test rules spec/install/{alerts,backup_alert}_test.yml
sed -n '/^```yaml$/,/^```$/{/^```/!p}' src/manual/monitoring.md >"$work/prometheus.yml"
cp lua/install/alerts.yml "$work"
touch "$work"/{ca.pem,token}
"$1" check config "$work/prometheus.yml"
