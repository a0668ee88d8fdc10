# Three hosts, one MariaDB Galera cluster that survives the loss of any of them; clients write to one member at a time.
muster: 1
platform: demo

services:
  shop:
    kind: mariadb
    mode: ha                # 3 members and 2 proxies, spread over the hosts
    survive: host
    gcache: 256MiB          # a member that missed no more than this catches up without copying everything
    users:
      - name: app
    databases:
      - name: app
        owner: app
    resources:
      memory: 512MiB
