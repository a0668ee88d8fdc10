#!/bin/bash
# What frameworks and tools do as a database's owner. Runs the named checks, and prints one line for each that fails.
# OWNER, READER and WRITER are URLs without a database.
# shellcheck disable=SC2317
q() { psql -XAtq -v ON_ERROR_STOP=1 "$1" "${@:2}"; }
is() { [ "$1" = "$2" ] || { echo "expected '$2', found '$1'"; return 1; }; }
denied() { q "$1" -c "$2" 2>&1 | grep -qE 'permission denied|must be owner' || { echo "not denied: $2"; return 1; }; }

# Prisma's shadow database and Django's test database, with their migrations.
shadow_database() {
  q "$OWNER/app" -c 'CREATE DATABASE shadow'
  q "$OWNER/shadow" -c 'CREATE EXTENSION vector; CREATE EXTENSION postgis; CREATE EXTENSION pg_stat_statements' \
    -c "CREATE EXTENSION pgcrypto; COMMENT ON EXTENSION postgis IS 'from a dump'" \
    -c 'INSERT INTO spatial_ref_sys (srid) VALUES (990001)' -c 'DROP SCHEMA public CASCADE; CREATE SCHEMA public' \
    -c 'CREATE EXTENSION vector'
  q "$OWNER/app" -c 'DROP DATABASE shadow WITH (FORCE)'
}

dump_with_locale() {
  q "$OWNER/app" -c "CREATE DATABASE dumped WITH TEMPLATE = template0 ENCODING = 'UTF8' LOCALE_PROVIDER = libc LOCALE = 'en_US.utf8'"
  q "$OWNER/app" -c 'DROP DATABASE dumped'
}

sorting() { is "$(q "$OWNER/app" -c "SELECT string_agg(x, '' ORDER BY x) FROM unnest('{Z,a}'::text[]) x")" aZ; }

declared_extensions() {
  is "$(q "$OWNER/app" -c "SELECT '[0,3]'::vector <-> '[4,0]'")" 5
  is "$(q "$OWNER/app" -c "SELECT round(ST_X(ST_Transform(ST_Point(1, 0, 4326), 3857)))")" 111319
}

extension_comment() { q "$OWNER/app" -c "COMMENT ON EXTENSION earthdistance IS 'x'; COMMENT ON EXTENSION cube IS 'x'"; }

# PostgREST's roles.
roles() {
  q "$OWNER/app" -c 'CREATE ROLE web_anon NOLOGIN; GRANT web_anon TO report; CREATE SCHEMA api AUTHORIZATION web_anon'
  is "$(q "$READER/app" -c 'SET ROLE web_anon' -c 'SELECT current_user')" web_anon
}

further_users() {
  q "$OWNER/app" -c 'CREATE SCHEMA jobs; CREATE TABLE jobs.job (id serial PRIMARY KEY)'
  q "$WRITER/app" -c 'INSERT INTO jobs.job DEFAULT VALUES'
  is "$(q "$READER/app" -c 'SELECT count(*) FROM jobs.job')" 1
  denied "$READER/app" 'DELETE FROM jobs.job'
  denied "$WRITER/app" 'DROP TABLE jobs.job'
}

no_further_rights() {
  denied "$READER/app" 'CREATE DATABASE mine'
  denied "$OWNER/app" 'CREATE EXTENSION file_fdw'
  denied "$OWNER/app" 'GRANT pg_execute_server_program TO app'
  denied "$OWNER/app" "ALTER ROLE report PASSWORD 'x'"
}

parallel_joins() {
  q "$OWNER/app" -c 'CREATE UNLOGGED TABLE big AS SELECT i, md5(i::text) AS t FROM generate_series(1, 600000) i' -c 'ANALYZE big'
  local join='SELECT count(a.t || b.t), pg_sleep(0) FROM big a JOIN big b USING (t)' jobs=() job
  for _ in 1 2 3; do
    q "$OWNER/app" -c "SET work_mem = '32MB'" -c "$join" >/dev/null &
    jobs+=($!)
  done
  for job in "${jobs[@]}"; do wait "$job"; done
  q "$OWNER/app" -c 'DROP TABLE big'
}

for check; do
  said=$(set -e; "$check" 2>&1)
  status=$?
  [ $status = 0 ] || echo "$check: ${said//$'\n'/ }"
done
exit 0
