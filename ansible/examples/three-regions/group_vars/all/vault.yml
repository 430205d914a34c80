# Set your own values, then run: ansible-vault encrypt vault.yml
longspan_backup_password: ""
vault_alert_webhook: https://chat.example.org/hooks/longspan
# longspan_database_url: postgres://longspan:PASSWORD@db.example.org/longspan
