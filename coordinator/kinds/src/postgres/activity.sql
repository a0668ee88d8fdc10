-- The time of each statement within an interval: the growth of its total, with the executions in progress at both ends.
SET search_path = pg_catalog;
SET synchronous_commit = local;
SET client_min_messages = error;
SET jit = off;
SELECT count(*) > 0 AS loaded, count(*) > 0 AND NOT pg_is_in_recovery() AS writable FROM pg_settings WHERE name = 'pg_stat_statements.max' \gset
\if :writable
CREATE EXTENSION IF NOT EXISTS pg_stat_statements SCHEMA muster;
\endif
SELECT count(*) > 0 AS statistics, coalesce(max(extnamespace::regnamespace || '.pg_stat_statements'),
  $$(SELECT 0::oid, 0::oid, 0::int8, '', 0, 0::float8, 0, false) empty (userid, dbid, queryid, query, calls, total_exec_time, rows, toplevel)$$) AS source
FROM pg_extension WHERE extname = 'pg_stat_statements' AND :'loaded' \gset
SELECT json_build_object('statistics', :'statistics'::bool);
SELECT $$(
  SELECT concat(dbid, ' ', id) AS key, datname, coalesce(min(query) FILTER (WHERE running = 0), min(query), '') AS query, sum(calls) AS calls,
    sum(running) AS running, sum(completed_ms) AS completed_ms, sum(completed_ms + running_ms) AS total_ms, sum(rows) AS rows
  FROM (
    SELECT userid, dbid, queryid::text AS id, left(query, 1000) AS query, calls, 0 AS running, total_exec_time AS completed_ms, 0 AS running_ms, rows
    FROM $$ || :'source' || $$ WHERE toplevel
    UNION ALL
    SELECT usesysid, datid, coalesce(query_id::text, md5(query)), left(query, 1000), 0, 1, 0, extract(epoch FROM clock_timestamp() - query_start) * 1000, 0
    FROM pg_stat_activity WHERE state = 'active' AND backend_type IN ('client backend', 'pg_cron')
  ) parts JOIN pg_database d ON d.oid = dbid
  WHERE datname <> 'postgres' OR pg_get_userbyid(userid) !~ '^(postgres$|muster_)' GROUP BY 1, 2
)$$ AS sample \gset
SELECT coalesce(jsonb_object_agg(key, ARRAY[calls, completed_ms, total_ms, rows]), '{}') AS before FROM :sample s WHERE @MILLISECONDS@ > 0 \gset
SET statement_timeout = '6s';
SELECT pg_sleep(@MILLISECONDS@ / 1000.0);
SELECT json_build_object('statement', json_build_object('database', datname, 'query', query, 'calls', d.calls, 'running', running,
  'total_ms', d.total_ms, 'mean_ms', d.completed_ms / nullif(d.calls, 0), 'rows', d.rows))
FROM :sample s
  -- A lower count means that the statistics were reset.
  LEFT JOIN jsonb_each(:'before') b ON b.key = s.key AND b.value[0]::numeric <= s.calls,
  LATERAL (SELECT (s.calls - coalesce(b.value[0]::numeric, 0))::int8 AS calls, s.completed_ms - coalesce(b.value[1]::float8, 0) AS completed_ms,
    s.total_ms - coalesce(b.value[2]::float8, 0) AS total_ms, greatest(s.rows - coalesce(b.value[3]::numeric, 0), 0)::int8 AS rows) d
WHERE d.total_ms > 0 AND d.calls + running > 0 ORDER BY d.total_ms DESC LIMIT 20;

WITH sessions AS (
  SELECT *, CASE wait_event_type WHEN 'Lock' THEN (pg_blocking_pids(pid))[:10] ELSE '{}' END AS blockers FROM pg_stat_activity WHERE pid <> pg_backend_pid()
), marked AS (SELECT *, pid IN (SELECT unnest(blockers) FROM sessions) AS blocks FROM sessions)
SELECT json_build_object('session', json_build_object('id', @ID@, 'number', pid, 'user', usename, 'database', datname,
  'state', CASE wait_event_type WHEN 'Lock' THEN 'waiting for a lock' ELSE coalesce(state, backend_type) END, 'active', state IS NOT DISTINCT FROM 'active',
  'transaction_ms', greatest(extract(epoch FROM clock_timestamp() - xact_start) * 1000, 0)::int8, 'blocked_by', blockers, 'query', coalesce(left(query, 1000), '')))
FROM marked WHERE blocks OR xact_start IS NOT NULL AND (datname <> 'postgres' OR usename !~ '^(postgres$|muster_)')
ORDER BY blocks DESC, xact_start LIMIT 500;
-- pg_blocking_pids reports these as 0.
SELECT json_build_object('session', json_build_object('id', 'prepared', 'number', 0, 'user', owner, 'database', database, 'state', 'prepared', 'active', false,
  'transaction_ms', greatest(extract(epoch FROM now() - prepared) * 1000, 0)::int8, 'blocked_by', '[]'::json, 'query', format('PREPARE TRANSACTION %L', gid)))
FROM pg_prepared_xacts ORDER BY prepared LIMIT 10;
