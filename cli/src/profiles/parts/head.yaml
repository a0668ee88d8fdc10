# A complete platform. Every service is optional; `muster catalog show KIND` lists the settings of a catalog program.
#   muster plan FILE                    shows what would change, and where the hosts are too small
#   muster apply FILE                   applies it, and waits until all services are healthy
#   muster apply FILE --phase gateway   the same in steps: gateway, identity, apps, data, observability
muster: 1   # format of this file
platform: PLATFORM

SIZED_FOR

# Encrypted backups of all data. `muster plan` then lists the three secrets to set.
# backup:
#   repository: https://s3.example.com/BUCKET/PATH
#   schedule: "0 3 * * *"
#   retention: 14d

services:
