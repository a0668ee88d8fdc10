# image: muster/redis:7.0-next
# The same files with another image id: the target of a rolling update.
# parent: redis
ARG PARENT
FROM ${PARENT}
LABEL muster.test=next
