# image: muster/redis:8.0-next
# The same files with another image id: the target of a rolling update.
# parent: redis-8
ARG PARENT
FROM ${PARENT}
LABEL muster.test=next
