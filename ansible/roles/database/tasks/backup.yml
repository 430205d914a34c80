# Writes longspan_backup_name.history on the control node, and sets longspan_history to what opens it. The dump may be larger
# than any memory, so it is a file of its own. It is encrypted before it reaches a disk.

- name: Install the tools
  ansible.builtin.import_tasks: tools.yml

- name: Save the history
  when: not ansible_check_mode
  run_once: true
  block:
    - name: Name the dump
      ansible.builtin.set_fact:
        longspan_dump: "/var/tmp/longspan-{{ lookup('password', '/dev/null chars=hexdigits length=24') }}.history"

    - name: Dump the tables
      ansible.builtin.import_tasks: run.yml
      vars:
        longspan_script: |
          key=$(openssl rand -hex 32) && umask 022 && set -o noclobber
          pg_dump --no-password --format=custom --strict-names --table=longspan_history --table=longspan_meta "$url" |
            openssl enc -aes-256-ctr -pbkdf2 -pass env:key >{{ longspan_dump }}
          echo "$key" && sha256sum <{{ longspan_dump }}

    - name: Keep its key and checksum
      ansible.builtin.set_fact:
        longspan_history:
          key: "{{ longspan_ran.stdout_lines[0] }}"
          sha256: "{{ longspan_ran.stdout_lines[1][:64] }}"
      no_log: true

    # With `become` the file would be read into memory.
    - name: Fetch the dump
      ansible.builtin.fetch:
        src: "{{ longspan_dump }}"
        dest: "{{ longspan_backup_name }}.history"
        flat: true
      delegate_to: "{{ longspan_leader }}"
      become: false
      vars:
        ansible_become: false
  always:
    - name: Remove the dump from the leader
      ansible.builtin.file:
        path: "{{ longspan_dump }}"
        state: absent
      delegate_to: "{{ longspan_leader }}"
