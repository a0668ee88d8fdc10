# After a whole copy the server writes beside its log until that is made anew. It ended before: its log is of the time before the copy,
# and is put aside, so that this member counts as emptied and takes the data of the others.
log=/data/appendonlydir
if [ -e $log/temp-appendonly.aof.incr ]; then
  rm -rf /data/old-log
  mv $log /data/old-log
fi
# What copies and rewrites leave behind when the server is ended by force.
rm -f /data/temp-*.rdb /data/temp-rewriteaof-*.aof
