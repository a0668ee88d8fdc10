//! Single sign-on with Keycloak, oauth2-proxy and Chromium, from one member to a cluster that loses a host.

mod access;
mod issuer;
pub mod loss;
pub mod session;

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use self::loss::Outage;
use self::session::{ADMIN_URL, Admin, Visitor};
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "sso",
        what: "Chromium logs in to a protected app; the realm follows the spec and keeps other users; logins survive a lost host",
        images: &["keycloak", "minio", "oauth2-proxy", "traefik"],
        act: run,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "sso-access",
        what: "login pages obey their route; no app receives the session cookie; what leaves the spec loses its access",
        images: &["keycloak", "oauth2-proxy", "traefik"],
        act: access::run,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "sso-issuer",
        what: "an app in two networks discovers the public issuer on its own host, and redeems a login there",
        images: &["keycloak", "oauth2-proxy", "traefik", "wordpress"],
        effect: Effect::Spends,
        act: issuer::run,
        ..Scenario::DEFAULT
    },
];

const AUTH: &str = "auth";
const ISSUER: &str = "https://auth.example.test/realms/shop";
const SHOP: &str = "https://shop.example.test";
const CONSOLE: &str = "https://console.example.test/";
const LONG: Duration = Duration::from_secs(600);
/// Patroni reads the list of etcd members this often. Until then, it may know only the one that `mode: single` had.
const ETCD_LIST_REFRESH: Duration = Duration::from_secs(210);
/// Logins must work again this long after the host was declared down, unless it also had the database's primary.
const RECOVERY_MS: u64 = 3_000;

fn apply(platform: &Platform, title: &str, clustered: bool) -> Result<()> {
    let (replicas, mode) = if clustered { ("2", "ha") } else { ("1", "single") };
    let services = include_str!("spec.yaml").replace("@TITLE@", title).replace("@MODE@", mode);
    let services =
        services.replace("@REPLICAS@", replicas).replace("@HOSTS@", &platform.hosts()?.len().to_string());
    let head = crate::specs::platform(&platform.settings, &[]);
    platform.apply(&format!("{}{services}", head.trim_end_matches("services:\n"))).map(drop)
}

fn run(platform: &Platform) -> Result<Value> {
    step("one Keycloak with a single database", || apply(platform, "First", false))?;
    let visitor = Visitor::new(platform, platform.hosts()?.first().context("no host")?.address())?;
    let password = platform.cli.run(&["secret", "get", "password"])?.trim().to_owned();
    step("a deep link, the S3 console and the logout in Chromium", || {
        member_of_the_group(&visitor, &password)
    })?;
    step("a user outside the group is refused", || outsider_is_refused(&visitor, "bob", &password, SHOP))?;
    step("forged headers and private paths", || nothing_is_forged(&visitor, &password))?;
    step("the app's client gets a token", || client_gets_a_token(platform, &visitor, &password))?;
    step("an administrator adds a user", || {
        let admin = Admin::connect(platform, AUTH)?;
        let [console] =
            visitor.browse("admin", &admin.password, [&format!("{ADMIN_URL}/admin/master/console/")])?;
        ensure!(console.login_page.is_some() && console.url.contains("/admin/master/console"), "{console:?}");
        admin.add_user("shop", "carol", &password, &["staff"])
    })?;
    let carol_logs_in = || visitor.log_in("carol", &password, SHOP, &[]).map(drop);
    step("the realm changes without a restart, and keeps that user", || {
        let before = containers(platform)?;
        apply(platform, "Second", false)?;
        ensure!(
            visitor.curl(&["--location", SHOP], "")?.contains("Sign in to Second"),
            "the title is unchanged"
        );
        ensure!(containers(platform)? == before, "a container was re-created");
        carol_logs_in()
    })?;
    step("two members and a replicated database, on the same data", || {
        apply(platform, "Second", true)?;
        cluster_is_whole(platform, AUTH)?;
        carol_logs_in()
    })?;
    let grown = Instant::now();
    let primary =
        step("a host with Keycloak and the primary is lost", || lose_host(platform, &password, true))?;
    sleep(ETCD_LIST_REFRESH.saturating_sub(grown.elapsed()));
    let member = step("a host with Keycloak is lost", || lose_host(platform, &password, false))?;
    ensure!(
        member.works_again_ms <= member.declared_down_ms + RECOVERY_MS,
        "logins recovered too late: {member:?}"
    );
    for service in ["web", "files", "auth-login", AUTH, "auth-db", "edge"] {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    Ok(json!({ "host_lost": member, "host_with_primary_lost": primary }))
}

fn member_of_the_group(visitor: &Visitor, password: &str) -> Result<()> {
    let link = format!("{SHOP}/orders/17?tab=items&q=a%20b");
    let logout = format!("{SHOP}/.muster/login/sign_out");
    let [page, console, after] = visitor.browse("alice", password, [&link, CONSOLE, &logout])?;
    ensure!(page.login_page.is_some() && page.url == link, "the deep link is lost: {page:?}");
    ensure!(page.text.contains("X-Auth-Request-Preferred-Username: alice"), "{page:?}");
    ensure!(
        page.secure_cookies.iter().any(|name| name == "AUTH_SESSION_ID"),
        "the proxy is not trusted: {page:?}"
    );
    ensure!(console.login_page.is_none() && console.title.contains("Console"), "{console:?}");
    ensure!(after.login_page.is_some(), "the logout did not end Keycloak's session: {after:?}");
    Ok(())
}

/// A user who is in none of the route's groups logs in with Chromium, and is refused.
pub fn outsider_is_refused(visitor: &Visitor, user: &str, password: &str, url: &str) -> Result<()> {
    let [page] = visitor.browse(user, password, [url])?;
    ensure!(page.login_page.is_some() && page.text == "Forbidden", "{page:?}");
    Ok(())
}

fn nothing_is_forged(visitor: &Visitor, password: &str) -> Result<()> {
    let forged =
        ["X-Auth-Request-Groups: forged", "X_Auth-Request.User: forged", "X-Auth-Request-Email: forged"];
    let inside = visitor.log_in("alice", password, SHOP, &forged)?;
    ensure!(
        inside.contains("X-Auth-Request-Email: alice@example.test") && !inside.contains("forged"),
        "{inside}"
    );
    let public = format!("{SHOP}/public");
    let options: Vec<&str> =
        forged.iter().flat_map(|header| ["--header", header]).chain([&*public]).collect();
    let outside = visitor.curl(&options, "")?;
    ensure!(outside.starts_with("GET /public ") && !outside.contains("forged"), "{outside}");
    for path in ["/admin/master/console/", "/realms/master", "/metrics"] {
        let refusal = visitor.curl(&[&format!("https://auth.example.test{path}")], "").err();
        ensure!(refusal.is_some_and(|error| error.to_string().ends_with("404")), "{path} is public");
    }
    Ok(())
}

/// The code of a login is redeemed inside the app's container, with the values of its `${oidc:...}` references.
fn client_gets_a_token(platform: &Platform, visitor: &Visitor, password: &str) -> Result<()> {
    let client = format!("client_id=web&redirect_uri={SHOP}/public/callback");
    let url = format!("{ISSUER}/protocol/openid-connect/auth?{client}&response_type=code&scope=openid");
    let request = visitor.log_in("alice", password, &url, &[])?;
    let code = request.split(['?', '&', ' ']).find(|word| word.starts_with("code=")).context("no code")?;
    let form = format!("grant_type=authorization_code&{code}&redirect_uri={SHOP}/public/callback");
    let redeem =
        r#"wget -qO- --post-data "$0&client_id=$CLIENT_ID&client_secret=$CLIENT_SECRET" "$TOKEN_URL""#;
    let tokens: Value =
        serde_json::from_str(&platform.cli.run(&["exec", "web/1", "--", "sh", "-c", redeem, &form])?)?;
    let payload =
        tokens["id_token"].as_str().and_then(|token| token.split('.').nth(1)).context("no ID token")?;
    let claims: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload)?)?;
    let has =
        |claim: &str, value: &str| claims[claim].as_array().is_some_and(|all| all.contains(&value.into()));
    ensure!(claims["iss"] == ISSUER && has("groups", "staff") && has("roles", "editor"), "{claims}");
    Ok(())
}

/// The running containers of Keycloak and oauth2-proxy.
fn containers(platform: &Platform) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for member in platform.service(AUTH)?.members.into_iter().chain(platform.service("auth-login")?.members) {
        let host = platform.testbed.host(member.host.as_str())?;
        found.push(crate::scenarios::network::audiences::container(&host, &member)?);
    }
    Ok(found)
}

/// Every member of a Keycloak service sees all the others.
pub fn cluster_is_whole(platform: &Platform, service: &str) -> Result<()> {
    let members = platform.wait_healthy(service, LONG)?.members;
    members.iter().try_for_each(|member| {
        wait("the cluster", Duration::from_secs(60), || {
            let slot = member.slot.to_string();
            let script = "wget -qO- http://127.0.0.1:9000/metrics | grep '^vendor_cluster_size'";
            let size = platform.cli.run(&["exec", &slot, "--", "sh", "-c", script])?;
            ensure!(size.trim().ends_with(&format!(" {}.0", members.len())), "{slot} reports {size}");
            Ok(())
        })
    })
}

fn lose_host(platform: &Platform, password: &str, with_primary: bool) -> Result<Outage> {
    let (keycloak, database) =
        (platform.service(AUTH)?.members, platform.wait_healthy("auth-db", LONG)?.members);
    let has_keycloak = |name: &str| keycloak.iter().any(|member| member.host.as_str() == name);
    if with_primary && !has_keycloak(platform.leader("auth-db")?.1.name()) {
        // Both other hosts run Keycloak.
        platform.cli.run(&["--yes", "service", "switchover", "auth-db"])?;
        platform.wait_healthy("auth-db", LONG)?;
    }
    // Commits also wait for the synchronous standby.
    let role_on = |name: &str| database.iter().find(|member| member.host.as_str() == name)?.role.clone();
    let primary = platform.leader("auth-db")?.1;
    let hosts = platform.hosts()?;
    let candidates = hosts.iter().filter(|host| has_keycloak(host.name()));
    let candidates = candidates.filter(|host| (host.name() == primary.name()) == with_primary);
    let victim = candidates.min_by_key(|host| role_on(host.name()).as_deref() == Some("sync_standby"));
    let victim = victim.context("no host to lose")?;
    eprintln!("  {} has the database role {:?}", victim.name(), role_on(victim.name()));
    let gateway = hosts.iter().find(|host| host.name() != victim.name()).context("no other host")?;
    let visitor = Visitor::new(platform, gateway.address())?;
    let outage = loss::measure(platform, victim, &|| visitor.log_in("alice", password, SHOP, &[]).map(drop));
    victim.start()?;
    eprintln!("  {outage:?}");
    cluster_is_whole(platform, AUTH)?;
    outage
}
