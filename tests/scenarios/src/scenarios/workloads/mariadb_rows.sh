#!/bin/bash
# What applications and tools do as a database's owner. Runs the named checks, and prints one line for each that fails.
# target.cnf and reader.cnf hold the logins.
# shellcheck disable=SC2317
q() { mariadb --defaults-file=target.cnf -N app "${@:2}" -e "$1"; }
reader() { mariadb --defaults-file=reader.cnf -N app -e "$1"; }
is() { [ "$1" = "$2" ] || { echo "expected '$2', found '$1'"; return 1; }; }
fails() { "${@:2}" 2>&1 | grep -q "^ERROR $1 " || { echo "no error $1: ${*:2}"; return 1; }; }

stored_programs() {
  q 'CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, v INT);
     CREATE TRIGGER doubled BEFORE INSERT ON t FOR EACH ROW SET NEW.v = NEW.v * 2;
     CREATE FUNCTION one() RETURNS INT RETURN 1;
     CREATE PROCEDURE put() INSERT INTO t (v) VALUES (one());
     CREATE VIEW total AS SELECT SUM(v) FROM t;
     CALL put()'
  is "$(q 'SELECT * FROM total')" 2
}

keyless_migrations() {
  q 'CREATE TABLE posts_tags (post INT, tag INT); INSERT INTO posts_tags VALUES (1, 2);
     CREATE TEMPORARY TABLE scratch (v INT); ALTER TABLE posts_tags ADD PRIMARY KEY (post, tag)'
  is "$(q 'SELECT tag FROM posts_tags; DROP TABLE posts_tags')" 2
}

events() {
  q 'CREATE TABLE IF NOT EXISTS tick (id INT AUTO_INCREMENT PRIMARY KEY);
     CREATE EVENT IF NOT EXISTS ticks ON SCHEDULE EVERY 1 SECOND DO INSERT INTO tick VALUES (); DELETE FROM tick'
  for _ in {1..8}; do
    sleep 1
    is "$(q 'SELECT COUNT(*) > 1 FROM tick')" 1 >/dev/null && return
  done
  return 1
}

time_zones() { is "$(q "SELECT CONVERT_TZ('2024-07-01 12:00', 'UTC', 'Europe/Berlin')")" '2024-07-01 14:00:00'; }

collation() { is "$(q 'SELECT @@collation_database')" "$(q 'SELECT @@collation_server')"; }

read_port() {
  for _ in {1..9}; do fails 1290 q 'INSERT INTO t (v) VALUES (0)' --port=3307; done
  is "$(q "SELECT CONVERT_TZ(NOW(), 'UTC', 'Asia/Tokyo') IS NOT NULL" --port=3307)" 1
}

# Prisma, Django and Rails.
scratch_databases() {
  for name in prisma_migrate_shadow_db_0b9c-41 test_app test_app_1 app_test app_test-0; do
    q "CREATE DATABASE \`$name\`; CREATE TABLE \`$name\`.t (id INT PRIMARY KEY); DROP DATABASE \`$name\`"
  done
  fails 1044 q 'CREATE DATABASE other'
}

further_users() {
  is "$(reader 'SELECT * FROM total')" 2
  is "$(reader "SELECT COUNT(*) > 0 FROM information_schema.processlist WHERE user = 'system user'")" 1
  fails 1142 reader 'DELETE FROM t'
}

own_dump() {
  is "$(q "SELECT GET_LOCK('migration', 0)")" 1
  mariadb-dump --defaults-file=target.cnf --routines --events app >own.sql
  is "$(grep -cE 'TRIGGER .?doubled|FUNCTION .one.\(|PROCEDURE .put.\(' own.sql)" 3
}

galera_limits() {
  fails 4165 q 'CREATE TABLE keyless (v INT)'
  q 'CREATE TABLE big (id INT PRIMARY KEY, v LONGBLOB)'
  fails 1105 q "INSERT INTO big SELECT seq, REPEAT('x', 1000000) FROM seq_1_to_20"
  q "INSERT INTO big SELECT seq, '' FROM seq_1_to_900; INSERT INTO big SELECT seq, '' FROM seq_901_to_1800"
  fails 1180 q 'DELETE FROM big'
  q 'ALTER TABLE big ADD c INT, ALGORITHM=COPY'
}

for check in "$@"; do
  output=$(set -e; "$check" 2>&1)
  # shellcheck disable=SC2181
  [ $? = 0 ] || echo "$check: ${output//$'\n'/ }"
done
