scope: 'orders'
namespace: /muster/p0123456789abcdef/
name: orders-1-4

restapi:
  listen: 0.0.0.0:8008
  connect_address: 172.31.10.18:8008
  authentication:
    username: muster
    password: '${secret:orders/restapi}'

etcd3:
  protocol: http
  hosts:
    - 172.31.10.17:2379
    - 172.31.10.33:2379
    - 172.31.10.49:2379

bootstrap:
  dcs: {"check_timeline":true,"failsafe_mode":true,"loop_wait":5,"max_timelines_history":5,"maximum_lag_on_failover":9223372036854775807,"member_slots_ttl":"30min","postgresql":{"parameters":{"effective_cache_size":"256MB","log_line_prefix":"%m [%p] %q%u@%d ","log_timezone":"UTC","max_connections":100,"max_replication_slots":10,"max_wal_senders":10,"password_encryption":"scram-sha-256","shared_buffers":"128MB","tcp_keepalives_count":3,"tcp_keepalives_idle":5,"tcp_keepalives_interval":2,"timezone":"UTC","wal_keep_size":"128MB","wal_log_hints":"on","wal_receiver_timeout":"5s","wal_retrieve_retry_interval":"1s","wal_sender_timeout":"5s"},"use_pg_rewind":true,"use_slots":true},"primary_start_timeout":0,"retry_timeout":5,"synchronous_mode":true,"synchronous_mode_strict":false,"ttl":20}
  initdb:
    - data-checksums
    - encoding: UTF8
    - locale: C.UTF-8

postgresql:
  listen: 0.0.0.0:5432
  connect_address: 172.31.10.18:5432
  data_dir: /data/pgdata
  pgpass: /tmp/pgpass
  use_unix_socket: true
  use_unix_socket_repl: true
  authentication:
    superuser:
      username: postgres
      password: '${secret:orders/superuser}'
    replication:
      username: muster_replication
      password: '${secret:orders/replication}'
    rewind:
      username: muster_rewind
      password: '${secret:orders/rewind}'
  parameters:
    unix_socket_directories: /run/postgresql
    ssl: 'on'
    ssl_cert_file: /muster/tls.pem
    ssl_key_file: /muster/tls.pem
    shared_buffers: 128MB
    wal_compression: lz4
  create_replica_methods: [muster]
  muster:
    command: /opt/patroni/bin/python -B /muster/replication/clone.py
  # Without it a copy waits for a spread checkpoint of its source, for minutes.
  basebackup:
    - checkpoint: fast
  remove_data_directory_on_rewind_failure: true
  remove_data_directory_on_diverged_timelines: true
  callbacks:
    on_start: /opt/patroni/bin/python /muster/converge.py
    on_role_change: /opt/patroni/bin/python /muster/converge.py
  pg_hba:
    - local all postgres peer
    - local replication muster_replication scram-sha-256
    - host all postgres 127.0.0.1/32 scram-sha-256
    - host replication muster_replication 127.0.0.1/32 scram-sha-256
    - host replication muster_replication 172.31.10.18/32 scram-sha-256
    - host postgres muster_rewind 172.31.10.18/32 scram-sha-256
    - host replication muster_replication 172.31.10.34/32 scram-sha-256
    - host postgres muster_rewind 172.31.10.34/32 scram-sha-256
    - host replication muster_replication 172.31.10.50/32 scram-sha-256
    - host postgres muster_rewind 172.31.10.50/32 scram-sha-256
    - host postgres muster_probe 172.31.10.0/24 scram-sha-256
    - host all postgres,muster_replication,muster_rewind,muster_probe all reject
    - host replication all all reject
    - host all all 172.31.10.0/24 scram-sha-256
