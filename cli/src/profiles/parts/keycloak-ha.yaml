  auth:
    kind: keycloak                # single sign-on, with its own PostgreSQL (`auth-db`)
    host: auth.DOMAIN
    replicas: 2                   # one cluster
    database: { mode: ha }
    realm:
      name: main
      revoke: true                # users and memberships lose access when they leave this file
      groups: [admins, staff]
