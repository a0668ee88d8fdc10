SET SESSION wsrep_sync_wait = 0;
SET @command = (
  SELECT IF(@TERMINATE@, CONCAT('KILL CONNECTION ', p.id), CONCAT('KILL QUERY ID ', p.query_id))
  FROM information_schema.processlist p LEFT JOIN information_schema.innodb_trx t ON t.trx_mysql_thread_id = p.id
  WHERE @ID@ = BINARY '@SESSION@' AND p.user <> 'system user' AND (@TERMINATE@ OR p.info IS NOT NULL) LIMIT 1);
EXECUTE IMMEDIATE COALESCE(@command, 'DO 0');
SELECT IF(@command IS NULL, 'false', 'true');
