  cache:
    kind: redis
    version: "8.0"                # stays for the life of the service
    mode: single                  # `replicated` later adds members; the data stays
    resources: { memory: 512MiB }
