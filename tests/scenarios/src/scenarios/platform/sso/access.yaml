secrets:
  password: { generate: 16 }
services:
  edge: { kind: gateway, replicas: @HOSTS@, drain: { delay: 0s, timeout: 1s } }
  auth:
    kind: keycloak
    host: auth.example.test
    env: { JAVA_OPTS_APPEND: "-XX:TieredStopAtLevel=1" }
    realm: @REALM@
  web:
    kind: app
    image: muster/busybox:1.35
    # Responds with the head of the request.
    command: [nc, -ll, -p, "8080", -e, sh, /www/echo.sh]
    files:
      - path: /www/echo.sh
        content: |
          head=
          while read -r line && [ ${#line} -gt 1 ]; do head="$head${line%?}
          "; done
          printf 'HTTP/1.0 200 OK\r\nContent-Type: text/plain\r\n\r\n%s' "$head"
    stop: { timeout: 1s }
    routes:
      - { host: shop.example.test, port: 8080, login: staff }
      - { host: shop.example.test, port: 8080, path: /public }
      - { host: office.example.test, port: 8080, login: true, allow: [192.0.2.0/24] }
      - { host: slow.example.test, port: 8080, login: true, rate_limit: { average: 2, period: 1h } }
