  maria:
    kind: mariadb
    version: "11.8"               # stays for the life of the service
    mode: single                  # `ha` later makes it a Galera cluster; the data stays
    users: [app]
    databases: [{ name: app, owner: app }]
    resources: { memory: 1GiB }
