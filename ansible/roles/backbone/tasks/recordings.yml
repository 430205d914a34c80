# Refuses to go on if this host's edge has the only copy of a recording or of slides. After `leader`.

- name: Read the edge's name
  ansible.builtin.shell: "{{ longspan_read_id }} /var/lib/longspan/edge/config.toml || true"
  changed_when: false
  check_mode: false
  ignore_unreachable: true
  register: longspan_edge

- name: Look for recordings that only this edge has
  when: not longspan_force | bool
  vars:
    longspan_role: edge
    id: "{{ longspan_edge.stdout | default('') or longspan_name }}"
  block:
    - name: List them
      ansible.builtin.command:
        argv: [longspan, -o, json, recording, ls, --only-on, "{{ id }}"]
      delegate_to: "{{ longspan_leader }}"
      changed_when: false
      check_mode: false
      # Exit code 3: no such node.
      failed_when: longspan_listed.rc not in [0, 3]
      register: longspan_listed

    - name: Refuse to destroy them
      when: longspan_listed.rc == 0
      ansible.builtin.assert:
        that: page.recordings == []
        fail_msg: >-
          {{ id }} has the only copy of these recordings:
          {% for recording in page.recordings %}{{ recording.id }} ({{ recording.tenant }}/{{ recording.room }}){{
          ', ' if not loop.last else ' and more' if page.next | default(none) else '' }}{% endfor %}.
          Move them with `longspan recording move --from-edge {{ id }} --to STORE`, or set longspan_force=true to lose them.
        quiet: true
      vars:
        page: "{{ longspan_listed.stdout | from_json }}"

    - name: List its decks of slides
      ansible.builtin.command:
        argv: [longspan, -o, json, deck, ls, --only-on, "{{ id }}"]
      delegate_to: "{{ longspan_leader }}"
      changed_when: false
      check_mode: false
      register: longspan_decks

    - name: Refuse to destroy the decks
      ansible.builtin.assert:
        that: longspan_decks.stdout | from_json == []
        fail_msg: >-
          {{ id }} has the only copy of decks of slides.
          Move them with `longspan recording move --from-edge {{ id }} --to STORE`, or set longspan_force=true to lose them.
        quiet: true
