# Three regions with three hosts each: etcd (plus a controller in two regions), a relay and an edge.
# A host can be in several groups. Hostnames may contain a-z, 0-9 and -.

etcd:
  hosts:
    control-hk:
    control-sg:
    control-tokyo:

controller:
  hosts:
    control-hk:
    control-sg:

relay:
  hosts:
    relay-hk:
    relay-sg:
    relay-tokyo:

edge:
  hosts:
    edge-hk:
    edge-sg:
    edge-tokyo:

monitoring:
  hosts:
    monitor:
      ansible_host: 192.0.2.9

# A group for each region: `ansible-playbook remove.yml -e longspan_remove=sg`.
hk:
  vars:
    longspan_region: hk
  hosts:
    control-hk:
      ansible_host: 192.0.2.10
    relay-hk:
      ansible_host: 192.0.2.11
    edge-hk:
      ansible_host: 192.0.2.12
      longspan_public_url: https://hk.example.org

sg:
  vars:
    longspan_region: sg
  hosts:
    control-sg:
      ansible_host: 198.51.100.10
    relay-sg:
      ansible_host: 198.51.100.11
      longspan_settings:
        cache.size_mb: 1024
    edge-sg:
      ansible_host: 198.51.100.12
      longspan_public_url: https://sg.example.org

tokyo:
  vars:
    longspan_region: tokyo
  hosts:
    control-tokyo:
      ansible_host: 203.0.113.10
    relay-tokyo:
      ansible_host: 203.0.113.11
    edge-tokyo:
      ansible_host: 203.0.113.12
      longspan_public_url: https://tokyo.example.org
