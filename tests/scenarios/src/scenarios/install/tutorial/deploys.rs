//! A day of deploys of the tutorial's app, under load.

use std::fs;
use std::time::Instant;

use anyhow::{Result, ensure};
use muster_bench::rounds::median;
use serde_json::{Value, json};

use super::page::DOMAIN;
use super::{SOON, Site};
use crate::clock::{step, wait};
use crate::scenarios::gateway::load::{all_succeeded, under_load};

const DEPLOYS: usize = 20;
/// The running version, the one before it, and five more.
const IMAGES_MAX: usize = 7;
/// A file, what is appended to it, the exit code, and what the error must show.
const FAULTS: [(&str, &str, i32, &[&str]); 5] = [
    ("Dockerfile", "RUN echo no-such-package; false", 1, &["no-such-package"]),
    (
        "notes/migrations/0002_broken.py",
        "from django.db import migrations\nclass Migration(migrations.Migration):\n  \
         dependencies = [('notes', '0001_initial')]\n  operations = [migrations.RunSQL('DROP TABLE absent')]",
        4,
        &["web-migrate", "\"absent\" does not exist"],
    ),
    (
        "notes/settings.py",
        "MIDDLEWARE += ['absent.Middleware']",
        4,
        &["exited with code", "No module named 'absent'"],
    ),
    (
        "notes/urls.py",
        "urlpatterns.insert(0, path('health', lambda _: 1 / 0))",
        4,
        &["HTTP 500", "ZeroDivisionError"],
    ),
    ("Dockerfile", r#"CMD ["gunicorn", "mysite.wsgi"]"#, 4, &["refused", "127.0.0.1:8000"]),
];

pub fn run(site: Site<'_>) -> Result<Value> {
    let (mut serving, mut requests, mut seconds) = ("Notes".to_owned(), 0, Vec::new());
    let urls = fs::read_to_string(site.reader.file("notes/urls.py"))?;
    for number in 1..=DEPLOYS {
        let (title, fault) = (format!("Version {number}"), (number % 4 == 2).then(|| FAULTS[number / 4]));
        fs::write(site.reader.file("notes/urls.py"), urls.replace("\"Notes\"", &format!("{title:?}")))?;
        let (took, sent) =
            step(&title, || under_load(&site.pebble.client(), DOMAIN, &site.hosts, || deploy(&site, fault)))?;
        requests += sent.len();
        all_succeeded(sent.iter(), 1)?;
        if fault.is_none() {
            serving = title;
            seconds.push(took);
        }
        for gateway in site.hosts.repeat(2) {
            let page = site.pebble.client().expect(200, gateway, &format!("https://{DOMAIN}/"), &[])?.body;
            ensure!(page == format!("{serving}\nfirst note\n"), "expected {serving}: {page}");
        }
    }
    for host in site.platform.hosts()? {
        wait("old images are removed", SOON, || {
            let images = host.docker(&["image", "ls", "--quiet", "deploy.invalid/web"], SOON)?;
            let untagged = host.docker(&["image", "ls", "--quiet", "--filter=dangling=true"], SOON)?;
            ensure!(
                (1..=IMAGES_MAX).contains(&images.lines().chain(untagged.lines()).count()),
                "{} has {images}{untagged}",
                host.name()
            );
            Ok(())
        })?;
    }
    Ok(json!({ "requests": requests, "deploy_s": median(seconds) }))
}

/// Returns the seconds that the command took.
fn deploy(site: &Site<'_>, fault: Option<(&str, &str, i32, &[&str])>) -> Result<f64> {
    let (file, line, code, expected) = fault.unwrap_or(("Dockerfile", "", 0, &[]));
    let path = site.reader.file(file);
    let before = fs::read_to_string(&path).ok();
    fs::write(&path, format!("{}{line}\n", before.as_deref().unwrap_or_default()))?;
    let (started, output) = (Instant::now(), site.reader.shell("muster deploy --timeout 3m").output()?);
    before.map_or_else(|| fs::remove_file(&path), |text| fs::write(&path, text))?;
    let text = String::from_utf8_lossy(&output.stderr);
    let error = text.split_once("\nerror").map_or("", |(_, error)| error);
    ensure!(
        output.status.code() == Some(code) && expected.iter().all(|part| error.contains(part)),
        "expected {code} and {expected:?}: {}\n{text}",
        output.status
    );
    Ok(started.elapsed().as_secs_f64())
}
