#!/bin/sh
# The application of the virtual machine tier: serves NAME over HTTP and logs how it is stopped.
#   app.sh NAME [PEER]
name=$1
peer=${2:-}

stop() {
  if [ -n "$peer" ]; then
    # Long enough for a shutdown that does not wait for this member to take the network away.
    sleep 10
    echo "stopping; $peer answers: $(wget -q -T 30 -O - "http://$peer:8080/")"
  fi
  echo stopped
  exit 0
}

trap stop USR1
echo "$name" >/tmp/index.html
httpd -f -p 8080 -h /tmp &
wait
