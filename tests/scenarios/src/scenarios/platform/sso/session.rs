//! The people of a test: one in Chromium, one with curl, and an administrator behind a tunnel.

use std::fs;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::clock::{now_ms, wait};
use crate::platform::Platform;

/// The address under which the admin console expects a tunnel.
pub const ADMIN_URL: &str = "http://localhost:8180";

/// A page at which Chromium arrived.
#[derive(Debug, Deserialize)]
pub struct Page {
    pub url: String,
    pub title: String,
    pub text: String,
    /// The text of Keycloak's login page, if it was shown on the way.
    pub login_page: Option<String>,
    /// The cookies of that page that have the attribute `Secure`.
    pub secure_cookies: Vec<String>,
}

/// Reaches every host name through one gateway, and trusts the platform's CA.
pub struct Visitor {
    dir: PathBuf,
    gateway: Ipv4Addr,
}

impl Visitor {
    pub fn new(platform: &Platform, gateway: Ipv4Addr) -> Result<Self> {
        let dir = platform.testbed.config().dir.join("sso");
        fs::create_dir_all(&dir)?;
        fs::write(dir.join("ca.pem"), platform.cli.run(&["ca"])?)?;
        fs::write(dir.join("browser.py"), include_str!("browser.py"))?;
        Ok(Self { dir, gateway })
    }

    /// Opens the URLs in one new Chromium session, and logs in when asked. Their hosts must end in `.test`.
    pub fn browse<const N: usize>(&self, user: &str, password: &str, urls: [&str; N]) -> Result<[Page; N]> {
        let mut command = Command::new("/usr/bin/python3");
        command
            .args(["browser.py", &self.gateway.to_string(), "ca.pem", user])
            .args(urls)
            .current_dir(&self.dir);
        let lines = output(command, password)?;
        let pages: Vec<Page> = lines.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        pages.try_into().ok().context("the browser printed another number of pages")
    }

    /// Sends a request with curl, and returns the body of a successful response.
    pub fn curl(&self, options: &[&str], input: &str) -> Result<String> {
        let mut command = Command::new("curl");
        command.args(["-sS", "--fail", "--noproxy", "*", "--max-time", "20", "--cacert", "ca.pem"]);
        command
            .args(["--connect-to", &format!(":443:{}:", self.gateway)])
            .args(options)
            .current_dir(&self.dir);
        output(command, input)
    }

    /// Logs in with curl, from the first redirect to the page at `url`, which is returned.
    pub fn log_in(&self, user: &str, password: &str, url: &str, headers: &[&str]) -> Result<String> {
        static JARS: AtomicU64 = AtomicU64::new(0);
        let jar = format!("cookies-{}-{}", now_ms(), JARS.fetch_add(1, Ordering::Relaxed));
        self.log_in_with(&jar, user, password, url, headers)
    }

    /// Logs in with curl. Returns the cookies that the host of `url` has set, as the value of a `Cookie` header.
    pub fn session(&self, user: &str, password: &str, url: &str) -> Result<String> {
        let jar = format!("session-{user}-{}", now_ms());
        self.log_in_with(&jar, user, password, url, &[])?;
        let host = url.split('/').nth(2).context("no host")?;
        let cookie = |line: &str| match line.split('\t').collect::<Vec<_>>()[..] {
            [domain, .., name, value] if domain.ends_with(host) => Some(format!("{name}={value}")),
            _ => None,
        };
        Ok(fs::read_to_string(self.dir.join(jar))?.lines().filter_map(cookie).collect::<Vec<_>>().join("; "))
    }

    /// The status of a request with these cookies. It follows no redirect.
    pub fn status(&self, url: &str, cookies: &str) -> Result<u16> {
        let options =
            ["--no-fail", "--output", "/dev/null", "--write-out", "%{http_code}", "--header", "@-", url];
        Ok(self.curl(&options, &format!("Cookie: {cookies}"))?.parse()?)
    }

    fn log_in_with(
        &self,
        jar: &str,
        user: &str,
        password: &str,
        url: &str,
        headers: &[&str],
    ) -> Result<String> {
        let mut session = vec!["--location", "--cookie", jar, "--cookie-jar", jar];
        session.extend(headers.iter().flat_map(|header| ["--header", header]));
        let page = self.curl(&[&session, &[url][..]].concat(), "")?;
        let action = page.split_once(" action=\"").and_then(|(_, rest)| rest.split('"').next());
        let action = action.context("no login form")?.replace("&amp;", "&");
        let form =
            ["--data-urlencode", &format!("username={user}"), "--data-urlencode", "password@-", &action];
        let page = self.curl(&[&session, &form[..]].concat(), password)?;
        ensure!(!page.contains("kc-form-login"), "Keycloak shows the login form again");
        Ok(page)
    }
}

/// Keycloak's administrator, connected as the manual describes.
pub struct Admin {
    tunnel: Child,
    pub password: String,
}

impl Admin {
    pub fn connect(platform: &Platform, service: &str) -> Result<Self> {
        let password = platform.cli.run(&["secret", "get", &format!("{service}/admin")])?;
        let mut command =
            platform.cli.command(&["tunnel", service, "--port", "8080", "--local-port", "8180"]);
        let admin =
            Self { tunnel: command.stdout(Stdio::null()).spawn()?, password: password.trim().to_owned() };
        wait("the tunnel", Duration::from_secs(30), || admin.token())?;
        Ok(admin)
    }

    fn token(&self) -> Result<String> {
        let form =
            format!("grant_type=password&client_id=admin-cli&username=admin&password={}", self.password);
        let response = local("/realms/master/protocol/openid-connect/token", &["--data", "@-"], &form)?;
        Ok(serde_json::from_str::<Value>(&response)?["access_token"].as_str().context("no token")?.to_owned())
    }

    /// Sends a request without a body to a path below `/admin/realms`.
    pub fn request(&self, method: &str, path: &str) -> Result<Value> {
        let authorization = format!("Authorization: Bearer {}", self.token()?);
        let body = local(
            &format!("/admin/realms/{path}"),
            &["--request", method, "--header", "@-"],
            &authorization,
        )?;
        Ok(if body.is_empty() { Value::Null } else { serde_json::from_str(&body)? })
    }

    /// Creates a user as the console does, with an address that is not verified.
    pub fn add_user(&self, realm: &str, user: &str, password: &str, groups: &[&str]) -> Result<()> {
        let body = json!({
            "username": user, "enabled": true, "email": format!("{user}@example.test"), "firstName": "By", "lastName": "Hand",
            "groups": groups, "credentials": [{ "type": "password", "value": password }],
        });
        let authorization = format!("Authorization: Bearer {}", self.token()?);
        let options =
            ["--header", &authorization, "--header", "Content-Type: application/json", "--data", "@-"];
        local(&format!("/admin/realms/{realm}/users"), &options, &body.to_string()).map(drop)
    }
}

impl Drop for Admin {
    fn drop(&mut self) {
        let _ = self.tunnel.kill();
        let _ = self.tunnel.wait();
    }
}

fn local(path: &str, options: &[&str], input: &str) -> Result<String> {
    let mut command = Command::new("curl");
    command
        .args(["-sS", "--fail", "--noproxy", "*", "--max-time", "60"])
        .args(options)
        .arg(format!("{ADMIN_URL}{path}"));
    output(command, input)
}

fn output(mut command: Command, input: &str) -> Result<String> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    child.stdin.take().context("no standard input")?.write_all(input.as_bytes())?;
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8(output.stdout)?)
}
