  pg-main:
    kind: postgres
    version: 17                   # stays for the life of the service
    mode: single                  # `ha` later adds members; the data stays
    users: [app]                  # passwords are generated; `muster conn pg-main` prints them
    databases: [{ name: app, owner: app }]
    resources: { memory: 1GiB }
