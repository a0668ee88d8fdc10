db:
  kind: postgres
  egress: true
  databases: [{ name: app }, { name: shop }, { name: small }, { name: upgraded }]
  extensions: [{ name: dblink }, { name: pg_cron }, { name: pg_partman }]
# The client of all cases. Its image is PostgreSQL's.
web:
  kind: app
  build: .
  command: [sleep, infinity]
  place: { hosts: [h1] }
  networks: [dbnet, proxy]
  uses: [db]
  update: { soak: 1s }
  env: { DATABASE_URL: "${uses:db.url}" }
  jobs: { migrate: { command: [sh, -e, /migrate.sh], run: before-rollout } }
