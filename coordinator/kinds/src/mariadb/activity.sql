-- The statements that complete within an interval, and those that are running at its end. Muster's own have no database.
SET SESSION wsrep_sync_wait = 0, wsrep_on = OFF, sql_log_bin = OFF, sql_mode = '', max_statement_time = 6;
SELECT JSON_OBJECT('statistics', @@performance_schema = 1);
CREATE TEMPORARY TABLE muster.digests (KEY (digest)) ENGINE = MEMORY AS
  SELECT schema_name, digest, count_star, sum_timer_wait, sum_rows_sent + sum_rows_affected AS row_count
  FROM performance_schema.events_statements_summary_by_digest WHERE @MILLISECONDS@ > 0;
DO SLEEP(@MILLISECONDS@ / 1000);
SELECT JSON_OBJECT('statement', JSON_OBJECT('database', db, 'query', LEFT(text, 1000), 'calls', calls, 'running', running, 'total_ms', ms,
  'mean_ms', ms / NULLIF(calls, 0), 'rows', row_count))
FROM (
  SELECT CONVERT(s.schema_name USING utf8mb4) AS db, CONVERT(COALESCE(digest_text, '(other statements)') USING utf8mb4) AS text,
    s.count_star - COALESCE(b.count_star, 0) AS calls, 0 AS running, (s.sum_timer_wait - COALESCE(b.sum_timer_wait, 0)) / 1e9 AS ms,
    sum_rows_sent + sum_rows_affected - COALESCE(b.row_count, 0) AS row_count
  FROM performance_schema.events_statements_summary_by_digest s
    LEFT JOIN muster.digests b ON b.digest <=> s.digest AND b.schema_name <=> s.schema_name
      AND b.count_star <= s.count_star AND b.sum_timer_wait <= s.sum_timer_wait AND b.row_count <= sum_rows_sent + sum_rows_affected
  WHERE s.schema_name IS NOT NULL OR s.digest IS NULL
  UNION ALL
  SELECT CONVERT(db USING utf8mb4), CONVERT(LEFT(info, 1000) USING utf8mb4), 0, COUNT(*), SUM(IF(@MILLISECONDS@, LEAST(time_ms, @MILLISECONDS@), time_ms)), 0
  FROM information_schema.processlist WHERE info IS NOT NULL AND user NOT REGEXP '^(mysql$|muster_|system user$)' GROUP BY 1, 2
) parts WHERE calls + running > 0 ORDER BY ms DESC LIMIT 20;

CREATE TEMPORARY TABLE muster.waits (KEY (waiter), KEY (blocker)) ENGINE = MEMORY AS
  SELECT r.trx_mysql_thread_id AS waiter, b.trx_mysql_thread_id AS blocker FROM information_schema.innodb_lock_waits
    JOIN information_schema.innodb_trx r ON r.trx_id = requesting_trx_id AND r.trx_state = 'LOCK WAIT'
    JOIN information_schema.innodb_trx b ON b.trx_id = blocking_trx_id AND b.trx_lock_structs > 0 AND b.trx_mysql_thread_id <> r.trx_mysql_thread_id
  UNION
  SELECT r.processlist_id, b.processlist_id FROM performance_schema.metadata_locks pending
    JOIN performance_schema.metadata_locks held ON (held.object_type, held.object_schema, held.object_name) <=> (pending.object_type, pending.object_schema, pending.object_name)
    JOIN performance_schema.threads r ON r.thread_id = pending.owner_thread_id JOIN performance_schema.threads b ON b.thread_id = held.owner_thread_id
  WHERE pending.lock_status = 'PENDING' AND held.lock_status = 'GRANTED' AND r.processlist_id <> b.processlist_id;
SELECT JSON_OBJECT('session', JSON_OBJECT('id', @ID@, 'number', p.id, 'user', p.user, 'database', p.db,
  'state', CASE WHEN t.trx_state = 'LOCK WAIT' THEN 'waiting for a lock' WHEN p.command = 'Sleep' THEN 'idle in transaction' ELSE COALESCE(p.state, p.command) END,
  'active', p.info IS NOT NULL,
  'transaction_ms', FLOOR(GREATEST(p.time_ms, COALESCE(TIMESTAMPDIFF(SECOND, t.trx_started, CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', 'SYSTEM')) * 1000, 0))),
  'blocked_by', JSON_EXTRACT(CONCAT('[', COALESCE((SELECT GROUP_CONCAT(blocker LIMIT 10) FROM muster.waits WHERE waiter = p.id), ''), ']'), '$'),
  'query', COALESCE(LEFT(p.info, 1000), '')))
FROM information_schema.processlist p LEFT JOIN information_schema.innodb_trx t ON t.trx_mysql_thread_id = p.id
WHERE p.id IN (SELECT blocker FROM muster.waits) OR (t.trx_id IS NOT NULL OR p.info IS NOT NULL) AND p.user NOT REGEXP '^(mysql$|muster_|system user$)'
ORDER BY p.id IN (SELECT blocker FROM muster.waits) DESC, t.trx_started IS NULL, t.trx_started LIMIT 500;
