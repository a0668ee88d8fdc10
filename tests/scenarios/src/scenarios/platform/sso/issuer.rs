//! An app logs in through `${oidc:issuer}`, as client libraries do.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{ISSUER, SHOP, Visitor};
use crate::clock::step;
use crate::platform::Platform;

const SPEC: &str = r#"  edge: { kind: gateway, replicas: 1, place: { hosts: [h1] } }
  auth:
    kind: keycloak
    host: auth.example.test
    replicas: 1
    database: { mode: single }
    env: { JAVA_OPTS_APPEND: "-XX:TieredStopAtLevel=1" }
    realm:
      name: shop
      users: [{ name: alice, email: alice@example.test, first_name: Alice, last_name: A, password: password, temporary: false }]
  web:
    kind: app
    image: muster/busybox:1.35
    command: [nc, -ll, -p, "8080", -e, sh, -c, 'read -r first; while read -r line && [ ${#line} -gt 1 ]; do :; done; printf "HTTP/1.0 200 OK\r\n\r\n%s" "$first"']
    routes: [{ host: shop.example.test, port: 8080 }]
  client:
    kind: app
    image: muster/test-wordpress:6.1
    command: [sleep, inf]
    networks: [proxy, dbnet]
    # Stands in for public DNS.
    files: [{ path: /etc/hosts, content: "@ADDRESS@ auth.example.test\n" }]
    place: { hosts: [h1] }
    oidc: { redirect_uris: ["https://shop.example.test/callback"] }
    env: { ISSUER: "${oidc:issuer}", CLIENT_SECRET: "${oidc:client-secret}" }
secrets:
  password: { generate: 16 }
"#;
/// Its arguments are the form and the CA. Prints the user's profile.
const REDEEM: &str = r"file_put_contents('/tmp/ca', $argv[2]);
    $get = fn($url, $http) => json_decode(file_get_contents($url, false, stream_context_create(['http' => $http, 'ssl' => ['cafile' => '/tmp/ca']])));
    $urls = $get(getenv('ISSUER') . '/.well-known/openid-configuration', []);
    $tokens = $get($urls->token_endpoint, ['method' => 'POST', 'content' => $argv[1] . '&client_secret=' . getenv('CLIENT_SECRET')]);
    echo json_encode($get($urls->userinfo_endpoint, ['header' => 'Authorization: Bearer ' . $tokens->access_token]));";

pub fn run(platform: &Platform) -> Result<Value> {
    let address = platform.testbed.host("h1")?.address();
    step("apply", || {
        platform.apply(&crate::specs::platform(
            &platform.settings,
            &[SPEC.replace("@ADDRESS@", &address.to_string())],
        ))
    })?;
    let visitor = Visitor::new(platform, address)?;
    let client = format!("client_id=client&redirect_uri={SHOP}/callback");
    let url = format!("{ISSUER}/protocol/openid-connect/auth?{client}&response_type=code&scope=openid");
    let request =
        visitor.log_in("alice", platform.cli.run(&["secret", "get", "password"])?.trim(), &url, &[])?;
    let code = request.split(['?', '&', ' ']).find(|word| word.starts_with("code=")).context("no code")?;
    let (form, ca) = (format!("grant_type=authorization_code&{code}&{client}"), platform.cli.run(&["ca"])?);
    let profile = platform.cli.run(&["exec", "client/1", "--", "php", "-r", REDEEM, "--", &form, &ca])?;
    ensure!(profile.contains("alice@example.test"), "{profile}");
    Ok(json!({}))
}
