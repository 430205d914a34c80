# For a play over the controllers, after `leader`. A database that still has its history has more of it than any backup.

- name: Install the tools
  ansible.builtin.import_tasks: tools.yml

- name: Look for the history
  when: not ansible_check_mode
  run_once: true
  block:
    - name: Query the database
      ansible.builtin.import_tasks: run.yml
      vars:
        longspan_script: |
          query() { psql --no-password -XAtc "$1" "$url"; }
          is_missing=$(query "SELECT to_regclass('longspan_history') IS NULL")
          if [ "$is_missing" = t ]; then echo t; else query "SELECT NOT EXISTS (SELECT FROM longspan_history)"; fi

    - name: Decide whether to restore
      ansible.builtin.set_fact:
        longspan_restores: "{{ longspan_ran.stdout == 't' or longspan_restore_history_anyway | bool }}"
        longspan_dump: "/var/tmp/longspan-{{ lookup('password', '/dev/null chars=hexdigits length=24') }}.history"

- name: Report that the history is kept
  when: not longspan_restores | default(true) | bool
  ansible.builtin.debug:
    msg: The database has a history, which is kept. Set longspan_restore_history_anyway=true to replace it with the backup.
  run_once: true

- name: Restore the history
  when: longspan_restores | default(false) | bool
  run_once: true
  block:
    - name: Copy the dump to the leader
      ansible.builtin.copy:
        src: "{{ (longspan_backup | realpath | splitext)[0] }}.history"
        dest: "{{ longspan_dump }}"
        mode: "0600"
        decrypt: false
      delegate_to: "{{ longspan_leader }}"

    - name: Restore the tables
      ansible.builtin.import_tasks: run.yml
      vars:
        longspan_key: "{{ longspan_saved.history.key }}"
        longspan_script: |
          echo '{{ longspan_saved.history.sha256 }}  {{ longspan_dump }}' | sha256sum --check --status ||
            { echo "the .history file is damaged, or belongs to another backup" >&2; exit 1; }
          openssl enc -d -aes-256-ctr -pbkdf2 -pass env:key <{{ longspan_dump }} |
            pg_restore --no-password --single-transaction --clean --if-exists --no-owner --no-privileges --dbname="$url"
  always:
    - name: Remove the dump from the leader
      ansible.builtin.file:
        path: "{{ longspan_dump }}"
        state: absent
      delegate_to: "{{ longspan_leader }}"
