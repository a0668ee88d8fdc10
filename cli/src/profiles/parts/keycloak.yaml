  auth:
    kind: keycloak                # single sign-on, with its own PostgreSQL (`auth-db`)
    host: auth.DOMAIN
    replicas: 1
    database: { mode: single }    # `ha` later adds members; the data stays
    realm:
      name: main
      revoke: true                # users and memberships lose access when they leave this file
      groups: [admins, staff]
