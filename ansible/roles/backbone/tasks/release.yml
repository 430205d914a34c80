# Removes the hold that `hold` has set, if every host of the backbone has come this far.

# A host that has failed, is unreachable or is outside of --limit does not run this.
- name: Note that the host has passed all checks
  ansible.builtin.set_fact:
    longspan_passed: "{{ inventory_hostname }}"

- name: Find the leader
  ansible.builtin.import_tasks: leader.yml

- name: Read the version
  ansible.builtin.import_tasks: version.yml

- name: End the hold
  when: longspan_version.hold is not none
  run_once: true
  vars:
    upgraded: "{{ (longspan_roles + ['monitoring']) | select('in', groups) | map('extract', groups) | flatten | unique | list }}"
    passed: "{{ upgraded | map('extract', hostvars, 'longspan_passed') | select('defined') | list }}"
    hold: "{{ longspan_version.hold }}"
    why_kept: >-
      {{ hold.owner ~ ' holds it: ' ~ hold.reason if hold.reason != longspan_hold_reason
         else 'longspan_hold_version is set' if longspan_hold_version | bool
         else 'these hosts have not passed: ' ~ upgraded | difference(passed) | join(', ') if passed != upgraded
         else '' }}
  block:
    - name: Release the backbone version
      when: why_kept == ''
      ansible.builtin.command: longspan version release
      delegate_to: "{{ longspan_leader }}"
      changed_when: true

    - name: Say why the version stays held
      when: why_kept != ''
      ansible.builtin.debug:
        msg: >-
          The backbone version stays at {{ longspan_version.version }}, because {{ why_kept }}.
          `longspan version release` lets it rise.

- name: Name the signing keys that hold the version back
  when: longspan_version.unbound_keys is defined
  ansible.builtin.debug:
    msg: >-
      The backbone version stays at {{ longspan_version.version }} until these keys are bound to one tenant or to all:
      {{ longspan_version.unbound_keys | join(', ') }}. `longspan version` shows the commands.
  run_once: true
