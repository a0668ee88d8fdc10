//! Who gets in: restricted login pages, the session cookie, and users that leave the spec.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::session::{Admin, Visitor};
use super::{AUTH, SHOP, containers};
use crate::clock::{step, wait};
use crate::platform::Platform;

const COOKIE: &str = "__Host-muster-login";
/// Sessions are checked once a minute. Without that, they would last until their tokens expire after 5 minutes.
const SESSION_ENDS: Duration = Duration::from_secs(90);

pub fn run(platform: &Platform) -> Result<Value> {
    step("Keycloak with two users", || platform.apply(&spec(platform, &realm(&["alice", "bob"]))?))?;
    let visitor = Visitor::new(platform, platform.hosts()?.first().context("no host")?.address())?;
    let password = platform.cli.run(&["secret", "get", "password"])?.trim().to_owned();
    let results = [
        step("login pages obey `allow` and `rate_limit`", || pages_are_restricted(&visitor)),
        step("the app receives only its own cookies", || cookies_are_filtered(&visitor, &password)),
        step("what leaves the spec is revoked", || revocation(platform, &visitor, &password)),
    ];
    let errors: Vec<String> =
        results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    for service in ["web", "auth-login", AUTH, "auth-db", "edge"] {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    Ok(json!({}))
}

fn spec(platform: &Platform, realm: &Value) -> Result<String> {
    let services = include_str!("access.yaml").replace("@HOSTS@", &platform.hosts()?.len().to_string());
    let head = crate::specs::platform(&platform.settings, &[]);
    Ok(format!("{}{}", head.trim_end_matches("services:\n"), services.replace("@REALM@", &realm.to_string())))
}

fn realm(users: &[&str]) -> Value {
    // The name does not compress, so that the session cookie is split.
    let long: String = (100..180).map(|number: u32| number.to_string()).collect();
    let user = |name: &&str| {
        json!({
            "name": name, "email": format!("{name}@example.test"), "first_name": long, "last_name": "L",
            "password": "password", "temporary": false, "groups": ["staff"], "roles": ["editor"],
        })
    };
    json!({
        "name": "shop", "roles": ["editor"], "groups": [{ "name": "staff", "roles": ["editor"] }, "admins"],
        "clients": [{ "name": "tool", "secret": "password" }], "users": users.iter().map(user).collect::<Value>(),
    })
}

fn pages_are_restricted(visitor: &Visitor) -> Result<()> {
    let status =
        |(host, page)| visitor.status(&format!("https://{host}.example.test/.muster/login/{page}"), "");
    let office = ["start", "userinfo", "sign_out"].map(|page| ("office", page));
    let found = office.into_iter().chain([("slow", "start"); 3]).map(status).collect::<Result<Vec<_>>>()?;
    ensure!(found == [403, 403, 403, 302, 302, 429], "the login pages responded with {found:?}");
    Ok(())
}

fn cookies_are_filtered(visitor: &Visitor, password: &str) -> Result<()> {
    let session = visitor.session("alice", password, SHOP)?;
    ensure!(session.contains(&format!("{COOKIE}_1=")), "the session cookie is not split");
    let (first, last) = (r#"cart={"a": [1,2]};b="c""#, format!("x{COOKIE}=1; note={COOKIE}=2; flag"));
    let (public, own) = (format!("{SHOP}/public"), format!("{first}; {last}"));
    for (url, sent, expected) in [
        (SHOP, session.clone(), ""),
        (SHOP, format!("{first}; {session}; {last}"), &own),
        (&public, format!("{session}; {own}"), &own),
        (&public, format!("{first};{COOKIE}=1\nCookie: {COOKIE}_12=1; {last}; {COOKIE}_a_csrf=1"), &own),
    ] {
        for protocol in ["--http1.1", "--http2"] {
            let request = visitor.curl(&[protocol, "--header", "@-", url], &format!("Cookie: {sent}"))?;
            ensure!(request.starts_with("GET /"), "{url} did not reach the app");
            let received: Vec<&str> =
                request.lines().filter_map(|line| line.strip_prefix("Cookie: ")).collect();
            let received = received.join("; ");
            ensure!(received == expected, "through {url}, the app received `{received:.60}`");
        }
    }
    Ok(())
}

/// The path of the first object that a query finds.
fn find(admin: &Admin, collection: &str, query: &str) -> Result<String> {
    let found = admin.request("GET", &format!("shop/{collection}?{query}"))?;
    Ok(format!("{collection}/{}", found[0]["id"].as_str().with_context(|| format!("nothing has {query}"))?))
}

fn names(admin: &Admin, path: &str) -> Result<Vec<String>> {
    let list = admin.request("GET", &format!("shop/{path}"))?;
    Ok(list
        .as_array()
        .context("no list")?
        .iter()
        .filter_map(|one| one["name"].as_str())
        .map(str::to_owned)
        .collect())
}

/// Muster creates Alice and Bob. An administrator creates Carol, whom the spec then lists, and adds Alice to `admins`.
fn revocation(platform: &Platform, visitor: &Visitor, password: &str) -> Result<()> {
    let apply = |realm: &Value| platform.apply(&spec(platform, realm)?);
    let (admin, before) = (Admin::connect(platform, AUTH)?, containers(platform)?);
    let (alice, staff) = (find(&admin, "users", "username=alice")?, find(&admin, "groups", "search=staff")?);
    admin.add_user("shop", "carol", password, &["staff"])?;
    admin.request("PUT", &format!("shop/{alice}/{}", find(&admin, "groups", "search=admins")?))?;
    let mut full = realm(&["alice", "bob", "carol"]);
    full["users"][2]["roles"] = json!([]);
    apply(&full)?;

    let mut reduced = json!({ "name": "shop", "roles": ["editor"], "groups": ["staff", "admins"], "users": [{ "name": "alice" }] });
    let file = platform.write_spec("reduced.yaml", &spec(platform, &reduced)?)?;
    let plan = platform.cli.command(&["--output", "json", "plan", &file.to_string_lossy()]).output()?.stdout;
    apply(&reduced)?;
    let log_in = |user: &str| visitor.session(user, password, SHOP);
    let [of_alice, of_bob, of_carol] = [log_in("alice")?, log_in("bob")?, log_in("carol")?];
    ensure!(visitor.status(SHOP, &of_bob)? == 200, "Bob lost his access without `revoke`");
    for object in ["user bob", "group staff of user alice"] {
        let warning = format!("{object} leaves the spec, but keeps its access");
        ensure!(String::from_utf8_lossy(&plan).contains(&warning), "the plan does not say: {warning}");
    }

    reduced["revoke"] = true.into();
    apply(&reduced)?;
    wait("the end of the sessions", SESSION_ENDS, || {
        let found = [visitor.status(SHOP, &of_alice)?, visitor.status(SHOP, &of_bob)?];
        ensure!(found == [302, 302], "Alice and Bob get {found:?}");
        Ok(())
    })?;
    let is_enabled =
        |query: &str| anyhow::Ok(admin.request("GET", &format!("shop/{query}"))?[0]["enabled"] == true);
    ensure!(log_in("bob").is_err() && !is_enabled("users?username=bob")?, "Bob is still enabled");
    ensure!(!is_enabled("clients?clientId=tool")?, "the client is still enabled");
    ensure!(names(&admin, &format!("{alice}/groups"))? == ["admins"], "Alice is not in `admins` alone");
    for owner in [&alice, &staff] {
        let roles = names(&admin, &format!("{owner}/role-mappings/realm"))?;
        ensure!(roles.iter().all(|role| role != "editor"), "{owner} keeps its role");
    }
    ensure!(visitor.status(SHOP, &of_carol)? == 200, "Carol's session has ended");
    log_in("carol").context("the administrator's user was revoked")?;

    (full["revoke"], full["adopt"]) = (true.into(), true.into());
    apply(&full)?;
    log_in("bob").context("Bob is in the spec again")?;
    ensure!(is_enabled("clients?clientId=tool")?, "the client is in the spec again, but disabled");
    apply(&reduced)?;
    ensure!(!is_enabled("users?username=carol")?, "Carol was adopted, but not revoked");
    ensure!(containers(platform)? == before, "a container was re-created");
    Ok(())
}
