-- A commit that is cancelled while it waits for the standby would be acknowledged without it.
SELECT to_json(CASE WHEN @TERMINATE@ THEN pg_terminate_backend(pid, 2000) ELSE pg_cancel_backend(pid) END) FROM pg_stat_activity
WHERE @ID@ = '@SESSION@' AND backend_type IN ('client backend', 'autovacuum worker', 'pg_cron')
  AND (@TERMINATE@ OR state = 'active' AND wait_event IS DISTINCT FROM 'SyncRep');
