ansible_user: admin

# The package file on the control node. If unset, hosts install `longspan` from their own apt repositories.
longspan_package: "{{ inventory_dir }}/longspan_0.10.0-1_amd64.deb"

# The Alertmanager receiver for all alerts.
longspan_alert_receiver:
  webhook_configs:
    - url: "{{ vault_alert_webhook }}"
