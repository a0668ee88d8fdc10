scope: '@SERVICE@'
namespace: /muster/@PLATFORM@/
name: @NAME@@TAGS@

restapi:
  listen: 0.0.0.0:8008
  connect_address: @ADDRESS@:8008
  authentication:
    username: muster
    password: '${secret:@SERVICE@/restapi}'

etcd3:
  protocol: http
  hosts:
@ETCD@

bootstrap:
@BOOTSTRAP@

postgresql:
  listen: 0.0.0.0:5432
  connect_address: @ADDRESS@:5432
  data_dir: /data/pgdata
  pgpass: /tmp/pgpass
  use_unix_socket: true
  use_unix_socket_repl: true
  authentication:
    superuser:
      username: postgres
      password: '${secret:@SERVICE@/superuser}'
    replication:
      username: muster_replication
      password: '${secret:@SERVICE@/replication}'
    rewind:
      username: muster_rewind
      password: '${secret:@SERVICE@/rewind}'
  parameters:
    unix_socket_directories: /run/postgresql@ARCHIVE@@TLS@
  create_replica_methods: [basebackup]
  # Without it a copy waits for a spread checkpoint of its source, for minutes.
  basebackup:
    - checkpoint: fast
  remove_data_directory_on_rewind_failure: @RECLONE@
  remove_data_directory_on_diverged_timelines: @RECLONE@
  callbacks:
    on_start: /opt/patroni/bin/python /muster/converge.py
    on_role_change: /opt/patroni/bin/python /muster/converge.py
  pg_hba:
@HBA@
