# Nothing is changed before all machines have passed this.

# Its template would be evaluated wherever it is mentioned, and takes a while with many machines.
- name: Cache the host list
  ansible.builtin.set_fact:
    longspan_machines: "{{ longspan_machines }}"
  run_once: true

- name: Validate the inventory
  ansible.builtin.assert:
    that: longspan_faults == ''
    fail_msg: "{{ inventory_hostname }}: {{ longspan_faults | replace('\n', '; ') }}"
    quiet: true
  vars:
    longspan_faults: "{{ lookup('template', 'faults.j2') | default('', true) | trim }}"

- name: Inspect the host
  ansible.builtin.shell: |
    . /etc/os-release && echo "$ID $VERSION_ID"
    hostname -I
    echo "architecture $(dpkg --print-architecture)"
    dpkg-query -W -f '${db:Status-Status} ${Package} ${Provides}\n'
    for role in controller relay edge; do test ! -e /var/lib/longspan/$role/config.toml || echo has $role; done
  become: true
  changed_when: false
  check_mode: false
  # The others need not wait for a machine that is down.
  ignore_unreachable: true
  register: longspan_found

- name: Validate the host
  when: longspan_found.unreachable is not defined
  ansible.builtin.assert:
    that: longspan_faults == ''
    fail_msg: "{{ inventory_hostname }}: {{ longspan_faults | replace('\n', '; ') }}"
    quiet: true
  vars:
    longspan_faults: "{{ lookup('template', 'machine_faults.j2') | default('', true) | trim }}"
