SET SESSION wsrep_sync_wait = 0, max_statement_time = 3, sql_mode = '';
SELECT JSON_OBJECT('id', id, 'user', user, 'seconds', time, 'kind', kind) FROM (
  SELECT id, user, time, IF(state LIKE '%rows_log_event%', 'ROWS', UPPER(REGEXP_SUBSTR(LEFT(info, 4096),
    '(?is)^(?:\\s|/\\*.*?\\*/|(?:--|#)[^\\n]*|SET\\s+STATEMENT\\s.*?\\sFOR\\s)*+\\K(?:ALTER|DROP|TRUNCATE|RENAME|OPTIMIZE|REPAIR|ANALYZE(?=\\s+TABLE)|CREATE(?!(?:\\s+OR\\s+REPLACE)?\\s+(?:TABLE|TEMPORARY)))\\b'
  ))) AS kind FROM information_schema.processlist WHERE time >= 10
) AS running WHERE kind <> '' ORDER BY time DESC, id LIMIT 1
