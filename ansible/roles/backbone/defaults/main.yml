# Variables that an inventory can set. ../../../README.md explains each variable.

# Host variables.
longspan_region: ""
longspan_country: ""
longspan_at: ""
longspan_public_url: ""
longspan_tls_cert: ""
longspan_tls_key: ""
longspan_acme: false
longspan_nets: {}
longspan_uplink_mbps: ""
longspan_listen: "{{ longspan_machines[inventory_hostname].private }}"

# Global variables.
longspan_package: ""
longspan_package_state: present
longspan_settings: {}
# Whether edges that transcode get ffmpeg and the fonts from apt.
longspan_ffmpeg: true
longspan_start: true
longspan_wait_s: 120
longspan_hold_version: false
longspan_firewall: true
longspan_firewall_allow: []
longspan_init_options: []
longspan_database_url: ""
longspan_database_ca: ""
longspan_database_countries: []
longspan_backup_folder: "{{ playbook_dir }}/backups"
longspan_backup: ""
longspan_etcd_snapshots: 7
longspan_restore_anyway: false
longspan_restore_history_anyway: false
longspan_remove: ""
longspan_force: false
longspan_purge: false
longspan_keys_from: "{{ groups['controller'][0] }}"
