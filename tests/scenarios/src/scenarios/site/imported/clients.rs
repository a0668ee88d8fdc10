//! Writes to both apps through the gateway, and checks what was acknowledged.

use std::net::Ipv4Addr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, ensure};

use crate::clock::now_ms;
use crate::scenarios::gateway::https::Client;

pub const BLOG: &str = "https://blog.example.test";
pub const NOTES: &str = "https://notes.example.test";
const IMPATIENT: [&str; 4] = ["--connect-timeout", "1", "--max-time", "3"];

/// The time and the response of each acknowledged write.
#[derive(Default)]
struct Writes(Mutex<Vec<(u64, String)>>);

impl Writes {
    fn lock(&self) -> MutexGuard<'_, Vec<(u64, String)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub struct Clients {
    client: Client,
    cookies: String,
    nonce: String,
    uploads: Writes,
    rows: Writes,
}

impl Clients {
    /// Installs WordPress and logs in. That session is used throughout.
    pub fn log_in(client: Client, address: Ipv4Addr, cookies: String) -> Result<Self> {
        let password = now_ms();
        let form = format!(
            "weblog_title=Blog&user_name=admin&admin_email=ops@example.test&blog_public=0&admin_password={password}&admin_password2={password}"
        );
        client.expect(
            200,
            address,
            &format!("{BLOG}/wp-admin/install.php?step=2"),
            &["--max-time", "120", "--data", &form],
        )?;
        client.expect(
            302,
            address,
            &format!("{BLOG}/wp-login.php"),
            &["-c", &cookies, "--data", &format!("log=admin&pwd={password}")],
        )?;
        let nonce = client
            .expect(
                200,
                address,
                &format!("{BLOG}/wp-admin/admin-ajax.php?action=rest-nonce"),
                &["-b", &cookies],
            )?
            .body;
        Ok(Self { client, cookies, nonce, uploads: Writes::default(), rows: Writes::default() })
    }

    pub fn upload(&self, address: Ipv4Addr) -> Result<()> {
        let (at, url) = (now_ms(), format!("{BLOG}/?rest_route=/wp/v2/media&_wpnonce={}", self.nonce));
        let file = format!("file=upload {at};filename={at}.txt");
        let response = self.client.expect(
            201,
            address,
            &url,
            &[IMPATIENT, ["-b", &self.cookies, "--form", &file]].concat(),
        )?;
        let media: serde_json::Value = serde_json::from_str(&response.body)?;
        self.uploads.lock().push((at, media["source_url"].as_str().context("no URL")?.to_owned()));
        Ok(())
    }

    pub fn insert(&self, address: Ipv4Addr) -> Result<()> {
        let at = now_ms();
        let response = self.client.expect(
            200,
            address,
            NOTES,
            &[&IMPATIENT[..], &["--data", &format!("at={at}")]].concat(),
        )?;
        self.rows.lock().push((at, response.body));
        Ok(())
    }

    /// The content and the URL of the oldest upload that exists.
    pub fn first_upload(&self) -> Option<(String, String)> {
        self.uploads.lock().first().map(|(at, url)| (format!("upload {at}"), url.clone()))
    }

    /// Fails if a member of the SQLite app has acknowledged a write after its successor, since this time.
    pub fn check_order(&self, since: u64) -> Result<()> {
        let mut members: Vec<String> =
            self.rows.lock().iter().filter(|(at, _)| *at >= since).map(|it| it.1.clone()).collect();
        members.dedup();
        ensure!(members.len() <= 2, "the members served in this order: {members:?}");
        Ok(())
    }

    /// Checks SQLite's integrity. Returns the times of the writes that are lost, and forgets them.
    pub fn lost(&self, address: Ipv4Addr) -> Result<Vec<u64>> {
        let rows = self.client.expect(200, address, NOTES, &[])?.body;
        ensure!(rows.starts_with("ok "), "SQLite is damaged: {rows}");
        let mut uploads = self.uploads.lock();
        // curl fetches them over one connection.
        let files = self
            .client
            .request(address, NOTES, &uploads.iter().map(|it| it.1.as_str()).collect::<Vec<_>>())?
            .body;
        let mut lost: Vec<_> =
            uploads.extract_if(.., |(at, _)| !files.contains(&format!("upload {at}"))).collect();
        lost.extend(self.rows.lock().extract_if(.., |(at, _)| !rows.contains(&at.to_string())));
        Ok(lost.into_iter().map(|(at, _)| at).collect())
    }
}
