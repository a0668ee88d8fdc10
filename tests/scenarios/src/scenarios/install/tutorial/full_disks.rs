//! The tutorial's site has visitors while an app, the refresh of a clone, or its own database fills the disks.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use muster_model::observed::DiskStopCause;
use serde_json::{Value, json};

use super::page::DOMAIN;
use super::{SOON, Site};
use crate::cases;
use crate::clock::{step, wait};
use crate::scenarios::all_engines::platform::wait_whole;
use crate::scenarios::backups::commands;
use crate::scenarios::backups::postgres::{expect, sql};
use crate::scenarios::gateway::load;
use crate::scenarios::hosts::disk::DISK;
use crate::scenarios::hosts::disk_causes::{APPEND, begin, free_mib, leave, resume, stopped, with_room};
use crate::scenarios::install::provision::succeeded;
use crate::scenarios::platform::monitoring::receivers::Receiver;

const ROUNDS: usize = 3;
/// Just enough that the disks are less than 85 % full.
const ROOM_MIB: u64 = 2_600;
const INTERVAL: Duration = Duration::from_millis(100);
const SERVICES: &str = r#"services:
  logger:
    kind: app
    image: muster/busybox:1.35
    command: [sleep, "1000000"]
    replicas: 3
    volumes: ["data:/data"]
  staging:
    kind: postgres
    mode: single
    copy_of: db
    refresh: monthly
    mask:
      app: CREATE TABLE padding AS SELECT repeat('x', 1000) FROM generate_series(1, 3000) a, generate_series(1, 3000) b
"#;
const NOTIFY: &str = "notify:\n  team: { kind: webhook, secret: team-url }\n";
const INSERTS: &str = "cursor.execute('CREATE TABLE big (padding text)')
while True: cursor.execute(\"INSERT INTO big SELECT repeat('x', 1000) FROM generate_series(1, 5000)\")";

struct Trial<'a> {
    site: Site<'a>,
    receiver: Receiver,
    /// The number of notes that the site has acknowledged.
    saved: AtomicUsize,
}

pub fn run(mut site: Site<'_>) -> Result<Value> {
    site.reader.skip_to("Back up");
    site.back_up()?;
    let receiver = Receiver::webhook(site.platform.testbed.machine_address())?;
    step("an app, a clone and a receiver", || {
        let spec = fs::read_to_string(site.reader.file("platform.yaml"))?
            .replace("\nservices:\n", &format!("\n{SERVICES}"));
        fs::write(site.reader.file("platform.yaml"), spec + NOTIFY)?;
        fs::write(site.reader.file("url"), format!("http://{}/", receiver.address))?;
        succeeded(
            &mut site.reader.shell("muster apply platform.yaml; muster secret set team-url --from-file url"),
        )
    })?;
    // That backup restarts the app, which would end the commands in its containers.
    commands::wait_for(site.platform, "logger", "last")?;
    sql(site.platform, "staging", "CREATE TABLE kept AS SELECT 7")?;
    let trial = Trial { site, receiver, saved: AtomicUsize::new(1) };
    let longest = AtomicU64::new(0);
    let rounds = |round| {
        let (trial, longest) = (&trial, &longest);
        move || {
            trial
                .rounds(round)
                .inspect(|gaps| _ = longest.fetch_max(gaps.iter().copied().max().unwrap_or(0), Relaxed))
        }
    };
    let gaps = cases::run(&[
        ("app", rounds(Trial::app as Round<'_>)),
        ("refresh", rounds(Trial::refresh)),
        ("database", rounds(Trial::database)),
    ])?;
    let page = load::get(&trial.site.pebble.client().tls()?, DOMAIN, trial.site.hosts[0])?;
    let (listed, saved) = (page.lines().count() - 1, trial.saved.into_inner());
    ensure!(listed >= saved, "{saved} notes were saved, and {listed} are listed");
    Ok(json!({ "max_gap_ms": longest.into_inner(), "gaps_ms": gaps, "notes": saved }))
}

/// Fills the disks and frees them again. Returns the longest pause in milliseconds.
type Round<'a> = fn(&Trial<'a>) -> Result<u64>;

impl<'a> Trial<'a> {
    fn rounds(&self, round: Round<'a>) -> Result<Vec<u64>> {
        let one = |number| {
            step(&format!("round {number}"), || {
                self.site.platform.hosts()?.iter().try_for_each(|host| leave(host, DISK, ROOM_MIB))?;
                wait_whole(self.site.platform)?;
                round(self)
            })
        };
        (1..=ROUNDS).map(one).collect()
    }

    fn app(&self) -> Result<u64> {
        let (platform, earlier) = (self.site.platform, self.receiver.messages().len());
        let loggers = platform.wait_healthy("logger", SOON)?.members;
        let gap = self.visited(true, || {
            loggers.iter().try_for_each(|it| begin(platform, it, APPEND, "/data/log").map(drop))?;
            stopped(platform, &loggers, DiskStopCause::Space)?;
            self.notified(earlier, "disk-stop/logger")
        })?;
        for member in loggers {
            platform.cli.run(&["run", &member.slot.to_string(), "--", "rm", "/data/log"])?;
        }
        resume(platform, "logger").map(|_| gap)
    }

    /// The problem lasts until a refresh succeeds, so only the first round is notified.
    fn refresh(&self) -> Result<u64> {
        let platform = self.site.platform;
        let gap = self.visited(true, || {
            let said = commands::failure(platform, &["restore", "db", "--into", "staging"])?;
            ensure!(said.contains("not-enough-disk") && said.contains("no data was changed"), "{said}");
            self.notified(0, "the refresh of staging failed")
        })?;
        for host in platform.hosts()? {
            wait("its space is free again", SOON, || {
                let free = free_mib(&host, DISK)?;
                ensure!(free > ROOM_MIB - 200, "{free} MiB are free");
                Ok(())
            })?;
        }
        expect(platform, "staging", "TABLE kept", "7")?;
        Ok(gap)
    }

    fn database(&self) -> Result<u64> {
        let earlier = self.receiver.messages().len();
        let gap = self.visited(false, || {
            ensure!(self.in_app(INSERTS).is_err(), "the inserts have ended");
            self.notified(earlier, "database-full/db")
        })?;
        self.in_app("cursor.execute('BEGIN READ WRITE; DROP TABLE big; COMMIT')")?;
        wait("writes resume", SOON, || self.in_app("cursor.execute('CREATE TABLE big (); DROP TABLE big')"))?;
        Ok(gap)
    }

    /// Runs Python with the site's database connection.
    fn in_app(&self, code: &str) -> Result<String> {
        let code = format!("from django.db import connection\ncursor = connection.cursor()\n{code}");
        self.site.platform.cli.run(&["exec", "web", "--", "python", "manage.py", "shell", "-c", &code])
    }

    fn notified(&self, earlier: usize, text: &str) -> Result<()> {
        wait("a notification", 2 * SOON, || {
            let messages = self.receiver.messages().split_off(earlier);
            ensure!(messages.iter().any(|it| it.contains(text)), "{messages:?}");
            Ok(())
        })
    }

    /// One visitor reads and another saves notes during `act`. Returns the longest pause of either, in milliseconds.
    fn visited(&self, must_write: bool, act: impl FnOnce() -> Result<()> + Send) -> Result<u64> {
        let (tls, done) = (self.site.pebble.client().tls()?, AtomicBool::new(false));
        let gateways = self.site.hosts;
        let visit = |method: &str| {
            let mut successes = vec![Instant::now()];
            for gateway in gateways.iter().cycle().take_while(|_| !done.load(Relaxed)) {
                successes.extend(load::request(&tls, method, DOMAIN, *gateway).ok().map(|_| Instant::now()));
                sleep(INTERVAL);
            }
            successes
        };
        let (outcome, [mut reads, mut writes]) = scope(|threads| {
            let visitors = ["GET", "POST"].map(|method| threads.spawn(move || visit(method)));
            let outcome = self.site.platform.hosts().and_then(|hosts| with_room(&hosts, DISK, act));
            done.store(true, Relaxed);
            (outcome, visitors.map(|it| it.join().expect("a visitor does not panic")))
        });
        outcome?;
        ensure!(writes.len() > 10, "only {} notes were saved", writes.len() - 1);
        self.saved.fetch_add(writes.len() - 1, Relaxed);
        reads.push(Instant::now());
        writes.extend(must_write.then(Instant::now));
        let longest = |times: &[Instant]| times.windows(2).map(|it| it[1] - it[0]).max().unwrap_or_default();
        let (reads, writes) = (longest(&reads), longest(&writes));
        println!("   reads paused for {reads:.1?}, writes for {writes:.1?}");
        Ok(reads.max(writes).as_millis().try_into()?)
    }
}
