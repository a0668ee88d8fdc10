# The spec of a Muster platform.
#   muster plan FILE    shows what would change
#   muster apply FILE   applies it, and waits until all services are healthy
muster: 1   # format of this file
platform: PLATFORM
