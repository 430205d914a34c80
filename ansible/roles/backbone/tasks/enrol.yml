- name: Check that the backbone is initialized
  ansible.builtin.assert:
    that: longspan_leader != ''
    fail_msg: The backbone is not initialized. Run without --limit so that {{ groups['controller'][0] }} initializes it.
    quiet: true

# This machine is empty, so one that had the name is lost. The list of nodes does not have the controllers.
- name: Remove the previous node with this name
  when: longspan_role == 'controller' or longspan_name in longspan_down
  ansible.builtin.command:
    argv: [longspan, node, rm, "{{ longspan_name }}", --reason, host reinstalled]
  delegate_to: "{{ longspan_leader }}"
  register: longspan_freed
  changed_when: longspan_freed.rc == 0
  # Exit code 3: no such node.
  failed_when: longspan_freed.rc not in [0, 3]

- name: Create a join token
  ansible.builtin.command:
    argv: >-
      {{ ['longspan', '-o', 'json', 'token', 'create', '--ttl', '15m', '--role', longspan_role,
          '--region', longspan_region or 'controllers']
         + (['--country', longspan_country, '--at=' ~ longspan_at] if longspan_country else []) }}
  delegate_to: "{{ longspan_leader }}"
  changed_when: longspan_token.rc == 0
  no_log: true
  failed_when: false
  register: longspan_token

- name: Check that the token was created
  ansible.builtin.assert:
    that: longspan_token.rc == 0
    fail_msg: "{{ longspan_token.stderr }}"
    quiet: true

# The token comes by the standard input: `environment` would put it into the arguments of a shell.
- name: Join with the token
  ansible.builtin.shell:
    cmd: read -r LONGSPAN_JOIN_TOKEN; export LONGSPAN_JOIN_TOKEN; exec longspan join {{ options | map('quote') | join(' ') }}
    stdin: "{{ (longspan_token.stdout | from_json).token }}"
    creates: "{{ longspan_config }}"
  vars:
    options: >-
      {{ [(longspan_token.stdout | from_json).controller, '--name', longspan_name, '--advertise', longspan_machine.address,
          '--admin-listen', longspan_admin_listen] + (longspan_edge_options if longspan_role == 'edge' else []) }}
  no_log: true
  failed_when: false
  register: longspan_joined

- name: Check that the node joined
  ansible.builtin.assert:
    that: longspan_joined.rc == 0
    fail_msg: "{{ longspan_joined.stderr }}"
    quiet: true
