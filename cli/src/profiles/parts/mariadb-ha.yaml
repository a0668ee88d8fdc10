  maria:
    kind: mariadb
    version: "11.8"               # stays for the life of the service
    mode: ha                      # Galera, with two proxies of its own
    survive: host
    users: [app]
    databases: [{ name: app, owner: app }]
    resources: { memory: 2GiB }
