SELECT json_build_object(
  'freeze_max_age', current_setting('autovacuum_freeze_max_age')::bigint,
  'database', (SELECT json_build_object('name', datname, 'xids', age(datfrozenxid))
    FROM pg_database ORDER BY age(datfrozenxid) DESC, datname LIMIT 1),
  'session', (SELECT json_build_object('name', pid::text, 'user', usename, 'database', datname,
      'seconds', extract(epoch FROM now() - xact_start)::bigint, 'xids', greatest(age(backend_xid), age(backend_xmin)))
    FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND xact_start < now() AND coalesce(backend_xid, backend_xmin) IS NOT NULL
      AND query !~* '^\s*vacuum'
    ORDER BY xact_start, pid LIMIT 1),
  'prepared', (SELECT json_build_object('name', gid, 'user', owner, 'database', database,
      'seconds', greatest(extract(epoch FROM now() - prepared)::bigint, 0), 'xids', age(transaction))
    FROM pg_prepared_xacts ORDER BY prepared, gid LIMIT 1),
  'stopped_import', (SELECT min(datname) FROM pg_database
    WHERE datname ~ '^muster_import_[0-9a-f]+$' AND to_regclass('muster.imports') IS NOT NULL
      AND NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND classid = 7237129)
      AND NOT EXISTS (SELECT FROM pg_stat_subscription WHERE subname = datname AND last_msg_receipt_time > now() - interval '2 minutes')),
  'slots', (SELECT coalesce(json_agg(slot), '[]') FROM (
    SELECT slot_name AS name, active, greatest(pg_current_wal_lsn() - restart_lsn, 0)::bigint AS bytes,
      safe_wal_size AS bytes_left, greatest(age(xmin), age(catalog_xmin), 0) AS xids
    FROM pg_replication_slots WHERE wal_status <> 'lost' AND NOT temporary ORDER BY slot_name LIMIT 64) AS slot)
) WHERE NOT pg_is_in_recovery()
