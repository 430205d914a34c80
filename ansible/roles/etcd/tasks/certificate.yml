# Gives this machine what opens etcd: etcd-cert.pem, etcd-key.pem and etcd-ca.pem in `longspan_pem_folder`, for their
# owner. The key is made here and stays here. A certificate is replaced when it has less than 90 days left, or at once with
# `longspan_renew`.

- name: Create a signing request if the certificate is missing or expires soon
  ansible.builtin.shell: |
    test -d {{ longspan_pem_folder }} || install -d -m 711 {{ longspan_pem_folder }} || exit
    umask 077 && cd {{ longspan_pem_folder }} || exit
    if {{ longspan_renew | bool | lower }} || ! openssl x509 -checkend 7776000 -noout -in etcd-cert.pem >/dev/null 2>&1; then
      names=DNS:{{ inventory_hostname }},DNS:localhost,IP:127.0.0.1
      for address in {{ longspan_machine.private }} $(hostname -I); do names=$names,IP:$address; done
      openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj '/CN={{ inventory_hostname }}' \
        -addext "subjectAltName=$names" -keyout new.key
    fi
  register: longspan_request
  changed_when: longspan_request.stdout != ''

# Its key never leaves the first member, but for the backup.
- name: Sign the request with the etcd CA
  when: longspan_request.stdout | default('') != ''
  ansible.builtin.shell:
    cmd: |
      install -d -m 700 /etc/etcd/authority && cd /etc/etcd/authority && exec 9>lock && flock 9 || exit
      umask 077
      if [ ! -e ca.key ]; then
        if {{ (longspan_member != '') | lower }} || [ -e ../pem/etcd-ca.pem ]; then
          echo 'The etcd CA key is missing: set longspan_backup to restore it from a backup' >&2
          exit 1
        fi
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 7300 -subj '/CN=Longspan etcd' \
          -keyout new.key -out ca.pem && mv new.key ca.key || exit
      fi
      openssl x509 -req -CA ca.pem -CAkey ca.key -days 1825 -copy_extensions copy && cat ca.pem
    stdin: "{{ longspan_request.stdout }}"
  delegate_to: "{{ groups['etcd'][0] }}"
  changed_when: true
  register: longspan_signed

# One file has the key and its certificate, so that none is ever read with another one's.
- name: Install the certificate
  when: longspan_request.stdout | default('') != ''
  ansible.builtin.shell:
    cmd: |
      umask 077 && cat >signed.pem && cat new.key signed.pem >new.pem && chown {{ longspan_pem_owner }}: new.pem || exit
      awk '/BEGIN/ { n++ } n == 2' signed.pem >new-ca.pem && chown {{ longspan_pem_owner }}: new-ca.pem || exit
      mv new-ca.pem etcd-ca.pem && mv new.pem etcd-cert.pem && ln -sf etcd-cert.pem etcd-key.pem && rm new.key signed.pem
    chdir: "{{ longspan_pem_folder }}"
    stdin: "{{ longspan_signed.stdout }}"
  changed_when: true
