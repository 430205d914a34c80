# What follows from the inventory. It is computed from the variables alone, never from facts, so that it is the same with
# --limit and while machines are down.

longspan_roles: [controller, relay, edge]

# Each machine: `address` is where users and other nodes reach it, `private` where etcd and monitoring do, `admin` the port
# of each of its nodes for health and metrics. A machine with one node has the usual port; more of them never compete for
# it, also when one is added later.
longspan_machines: >-
  {%- set machines = {} -%}
  {%- set groups = ['etcd', 'controller', 'relay', 'edge', 'monitoring'] | map('extract', groups) | select('defined') -%}
  {%- for host in groups | flatten | unique -%}
  {%-   set vars = hostvars[host] -%}
  {%-   set address = vars.longspan_address | default(vars.ansible_host, true) | default(host, true) -%}
  {%-   set nodes = longspan_roles | select('in', vars.group_names) | list -%}
  {%-   set ports = {'controller': 9191, 'relay': 9192, 'edge': 9193} if nodes | length > 1 else {} -%}
  {%-   set admin = {} -%}
  {%-   for node in nodes %}{% set _ = admin.update({node: ports[node] | default(9090)}) %}{% endfor -%}
  {%-   set private = vars.longspan_private_address | default(address, true) -%}
  {%-   set in_url = '[' ~ private ~ ']' if ':' in private else private -%}
  {%-   set machine = {'address': address, 'private': private, 'in_url': in_url, 'nodes': nodes, 'admin': admin} -%}
  {%-   set _ = machines.update({host: machine}) -%}
  {%- endfor -%}
  {{ machines }}
longspan_machine: "{{ longspan_machines[inventory_hostname] }}"

# After `check`: the packages on this machine. To ask apt takes much longer.
longspan_installed: "{{ longspan_found.stdout | default('') | regex_findall('(?m)^installed (\\S+)') }}"

# After `check`: longspan_package, or the file beside it for this machine's architecture.
longspan_architecture: "{{ longspan_found.stdout | default('') | regex_findall('(?m)^architecture ([a-z0-9]+)') | join }}"
longspan_host_package: >-
  {{ longspan_package | regex_replace('_(amd64|arm64)[.]deb$', '_' ~ longspan_architecture ~ '.deb')
     if longspan_architecture else longspan_package }}

# After `check`: what it found on all hosts, and whether each controller's host was inspected and has no controller.
longspan_findings: >-
  {{ longspan_machines | map('extract', hostvars, 'longspan_found') | select('defined')
     | map(attribute='stdout_lines', default=[]) | flatten | select('match', 'has ') | list }}
longspan_lacks_controllers: >-
  {{ 'has controller' not in longspan_findings and groups['controller'] | map('extract', hostvars, 'longspan_found')
     | select('defined') | selectattr('stdout', 'defined') | list | length == groups['controller'] | length }}

# With --check, an empty machine has no service that could be started.
longspan_starts: "{{ longspan_start | bool and not (ansible_check_mode and longspan_missing) }}"
longspan_missing: >-
  {{ ((['longspan'] if longspan_machine.nodes or 'monitoring' in group_names else [])
      + (['etcd-server'] if 'etcd' in group_names else [])) | difference(longspan_installed) }}

# Ports of this machine that only the backbone's machines may reach.
longspan_private_ports: >-
  {{ ([2379, 2380] if 'etcd' in group_names else []) + ([7580] if 'controller' in group_names else [])
     + longspan_machine.admin.values() | list }}

# Without monitoring nobody asks for metrics from elsewhere.
longspan_admin_host: "{{ longspan_listen if groups['monitoring'] | default([]) else '127.0.0.1' }}"

# After `leader`: who leads, and the relays and edges that it misses. Where another one took over between two questions,
# each names the other, and the last answer is right.
longspan_answers: "{{ longspan_asked.results | selectattr('rc', 'defined') | list }}"
longspan_leader: >-
  {%- set answered = longspan_answers | selectattr('rc', 'equalto', 0) | list -%}
  {%- set named = (longspan_answers + answered) | map(attribute='stderr', default='') | join(' ')
                  | regex_findall('controller (\\S+?)(?:-controller)? leads') | select('in', groups['controller']) | list -%}
  {{ (answered | map(attribute='item') | list + named) | last | default('') }}
longspan_down: >-
  {{ longspan_answers | selectattr('rc', 'equalto', 0) | map(attribute='stdout') | first | default('[]') | from_json
     | rejectattr('up') | list }}

# The settings of the node with the role `longspan_role`, as text: those that all roles of the machine share, without the
# keys that this one does not have. Only one node can listen on the addresses of the nets: the relay, if there is one.
longspan_node_settings: >-
  {%- set settings = {'admin.listen': longspan_admin_listen} -%}
  {%- if longspan_role == 'controller' and longspan_endpoints -%}
  {%-   set _ = settings.update({'store.endpoints': longspan_endpoints}) -%}
  {%- endif -%}
  {%- if longspan_role != 'controller' and longspan_uplink_mbps -%}
  {%-   set _ = settings.update({'quic.uplink_mbps': longspan_uplink_mbps}) -%}
  {%- endif -%}
  {%- if longspan_role == ('relay' if 'relay' in longspan_machine.nodes else 'edge') -%}
  {%-   for name, net in longspan_nets.items() %}{% for key, value in net.items() -%}
  {%-     set _ = settings.update({'nets.' ~ name ~ '.' ~ key: value | lower if value is boolean else value}) -%}
  {%-   endfor %}{% endfor -%}
  {%- endif -%}
  {%- for key in longspan_schema.stdout | default('') | default('[]', true) | from_json if longspan_role in key.roles -%}
  {%-   set value = longspan_settings[key.key] | default(none) -%}
  {%-   if value is boolean %}{% set value = value | lower %}{% endif -%}
  {%-   if value is not none %}{% set _ = settings.update({key.key: value}) %}{% endif -%}
  {%- endfor -%}
  {%- set texts = {} -%}
  {%- for key, value in settings | dictsort -%}
  {%-   set _ = texts.update({key: value | string if value is string or value is number else value | join(', ')}) -%}
  {%- endfor -%}
  {{ texts }}

# Of the node with the role `longspan_role`.
longspan_config: "/var/lib/longspan/{{ longspan_role }}/config.toml"
longspan_admin_listen: "{{ longspan_admin_host }}:{{ longspan_machine.admin[longspan_role] }}"
# All nodes share their names, so those beside a relay, and a controller beside an edge, have another one.
longspan_name: >-
  {{ inventory_hostname ~ ('' if longspan_role == ['relay', 'edge', 'controller'] | select('in', longspan_machine.nodes) | first
     else '-' ~ longspan_role) }}
longspan_edge_options: >-
  {{ (['--public-url', longspan_public_url] if longspan_public_url else [])
     + (['--tls-cert', longspan_tls_cert, '--tls-key', longspan_tls_key] if longspan_tls_cert else [])
     + (['--acme'] if longspan_acme | bool else []) }}

# Where controllers reach etcd, if there is one, and how `longspan init` is told.
longspan_endpoints: >-
  {{ groups['etcd'] | default([]) | map('extract', longspan_machines) | map(attribute='in_url')
     | map('regex_replace', '^', 'https://') | map('regex_replace', '$', ':2379') | list }}
longspan_etcd_options: >-
  {%- set folder = '/var/lib/longspan/controller' -%}
  {%- set files = ['--etcd-ca', folder ~ '/etcd-ca.pem', '--etcd-cert', folder ~ '/etcd-cert.pem',
                   '--etcd-key', folder ~ '/etcd-key.pem'] -%}
  {{ (['--etcd'] | product(longspan_endpoints) | flatten + files) if longspan_endpoints else [] }}

# In `remove`: the configuration in force, `{section.key: value}`.
longspan_values: "{{ longspan_shown.stdout | from_json | items2dict(key_name='key', value_name='value') }}"

# Prints `ROLE ID STATE: STATUS` for each node of this host. It asks systemd, because a bad release's binary may not run.
longspan_read_id: sed -n '/^id *=/ { s/^[^"]*"\([^"]*\)".*/\1/p; q }'
longspan_probe: |
  for role in {{ longspan_machine.nodes | join(' ') }}; do
    id=$({{ longspan_read_id }} /var/lib/longspan/$role/config.toml)
    echo "$role ${id:--} $(systemctl is-active longspan-$role): $(systemctl show --value -p StatusText longspan-$role)"
  done

# After the probe, for the roles `longspan_awaited`: the nodes' names by role, and the roles that are not ready.
longspan_awaited: "{{ longspan_machine.nodes }}"
longspan_ids: >-
  {{ dict(longspan_probed.stdout | regex_findall('(?m)^(\S+) (\S+)') | selectattr(0, 'in', longspan_awaited)) }}
longspan_unready: >-
  {{ longspan_awaited | reject('in', longspan_probed.stdout | regex_findall('(?m)^(\S+) \S+ active: ready')) | list }}

longspan_query: >-
  printf '{"nodes":' && longspan -o json node ls && printf ',"groups":' && longspan -o json room groups && printf '}'

# After the query: the relays that a placement group lacks; this host's awaited nodes that are among them or not up; and
# the same for the whole inventory.
longspan_state: "{{ longspan_queried.stdout | from_json if longspan_queried.rc == 0 else {'nodes': [], 'groups': []} }}"
longspan_absent: >-
  {%- set members = longspan_state.groups | map(attribute='members') | flatten -%}
  {{ (members | selectattr('standing', 'in', ['away', 'gone', 'lost_disk']) | list + members | selectattr('halted') | list)
     | map(attribute='node') | unique | list }}
longspan_own_away: >-
  {%- set serving = longspan_state.nodes | selectattr('up') | map(attribute='id') | difference(longspan_absent) -%}
  {{ longspan_ids | dict2items | rejectattr('key', 'equalto', 'controller') | map(attribute='value') | difference(serving) }}
longspan_away: >-
  {%- set away = [] -%}
  {%- for node in longspan_state.nodes if not node.up and node.id | replace('-edge', '') in longspan_machines -%}
  {%-   set _ = away.append(node.id) -%}
  {%- endfor -%}
  {{ away | union(longspan_absent) }}
longspan_blocking: "{{ longspan_away }}"

# After `survey`: the roles of this host that work, and whether broken nodes elsewhere must not hold this host up.
longspan_healthy: "{{ longspan_machine.nodes | difference(longspan_broken) }}"
longspan_is_repair: "{{ longspan_is_rollback or longspan_broken != [] }}"

# The exit codes of `longspan version` that are answers. 2 and 3 come from the command line and the leader of 0.9.0, which have
# no backbone version: it is 0.9 then, and cannot rise (release_0_9).
longspan_version_answers: [0, 2, 3]
# By this reason upgrade.yml tells its own hold from an operator's.
longspan_hold_reason: upgrade.yml has not released it

# After `version`.
longspan_version: >-
  {{ longspan_version_shown.stdout | from_json if longspan_version_shown.rc == 0 else {'version': '0.9', 'hold': none} }}
longspan_needs_hold: "{{ longspan_version_shown.rc == 0 and longspan_version.hold is none }}"

# After `encryption_key`.
longspan_encryption_key: "{{ longspan_key_read.stdout | from_json }}"

# The environment of etcdctl on a member.
longspan_etcdctl:
  ETCDCTL_API: "3"
  ETCDCTL_ENDPOINTS: https://127.0.0.1:2379
  ETCDCTL_CACERT: /etc/etcd/pem/etcd-ca.pem
  ETCDCTL_CERT: /etc/etcd/pem/etcd-cert.pem
  ETCDCTL_KEY: /etc/etcd/pem/etcd-key.pem

# The contents of the file longspan_backup. The lookup `file` would try to open it with the passwords of the command line.
longspan_saved: >-
  {{ lookup('pipe', 'cat ' ~ (longspan_backup | realpath | quote)) | unvault(longspan_backup_password) | from_json }}

# After `members`: those that work, one of them or empty, and those but this machine.
longspan_working: >-
  {{ (longspan_members | default({})).results | default([]) | selectattr('rc', 'defined') | selectattr('rc', 'equalto', 0)
     | map(attribute='item') | list }}
longspan_member: "{{ longspan_working | first | default('') }}"
longspan_others: "{{ longspan_working | difference([inventory_hostname]) }}"
