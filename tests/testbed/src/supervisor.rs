//! A host's PID 1: starts units in order, reaps processes, and serves the control socket.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::process::{WaitOptions, wait};

use crate::control::{Incoming, Request, UnitState, UnitStatus, Verb};
use crate::disk::Disk;
use crate::service::Service;
use crate::unit_files;

/// The poll interval for process exits. There is no reaper thread, because it would race with the standard library, which
/// waits for a child that fails to start.
const ROUND: Duration = Duration::from_millis(20);

/// All units of a host.
pub struct Supervisor {
    services: BTreeMap<String, Service>,
    requests: Receiver<Incoming>,
    disk: Disk,
    /// For the environment of every process.
    mark: (String, String),
}

impl Supervisor {
    pub fn new(disk: Disk, mark: (String, String), requests: Receiver<Incoming>) -> Self {
        Self { services: BTreeMap::new(), requests, disk, mark }
    }

    /// Starts every enabled unit whose conditions hold and works until the power is cut. Errors: a unit file is
    /// unusable, or the control socket is lost.
    pub fn run(&mut self) -> Result<()> {
        self.reload()?;
        let enabled: Vec<String> =
            self.services.keys().filter(|name| unit_files::is_enabled(name)).cloned().collect();
        for unit in enabled {
            self.start_wanted(&unit);
            self.serve(&Request { verb: Verb::Start, unit })?;
        }
        loop {
            self.reap();
            self.advance(Instant::now());
            match self.requests.recv_timeout(ROUND) {
                Ok((request, answer)) => {
                    let result = self.serve(&request);
                    self.advance(Instant::now());
                    // The client may have timed out.
                    let _ = answer.send(result.map(|()| self.status()));
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => bail!("the control socket is lost"),
            }
        }
    }

    fn serve(&mut self, request: &Request) -> Result<()> {
        match request.verb {
            Verb::Status => return Ok(()),
            Verb::Reload => return self.reload(),
            _ => {}
        }
        let known = || format!("no unit {}", request.unit);
        let service = self.services.get_mut(&request.unit).with_context(known)?;
        match request.verb {
            Verb::Status | Verb::Reload => Ok(()),
            Verb::StartWanted => {
                self.start_wanted(&request.unit);
                Ok(())
            }
            Verb::Start => {
                service.start();
                Ok(())
            }
            Verb::Stop => {
                service.stop(false, Instant::now());
                Ok(())
            }
            Verb::Restart => {
                service.stop(true, Instant::now());
                Ok(())
            }
            Verb::Kill => service.kill(false),
            Verb::KillAndHold => service.kill(true),
        }
    }

    /// A unit whose file is gone is forgotten only when it is off.
    fn reload(&mut self) -> Result<()> {
        let units = unit_files::read_all()?;
        self.services.retain(|name, service| {
            service.status().state != UnitState::Off || units.iter().any(|unit| unit.name == *name)
        });
        for unit in units {
            if let Some(service) = self.services.get_mut(&unit.name) {
                service.redefine(unit);
            } else {
                let log = self.disk.log_file(&unit.name);
                self.services.insert(unit.name.clone(), Service::new(unit, log, self.mark.clone()));
            }
        }
        Ok(())
    }

    fn start_wanted(&mut self, name: &str) {
        for wanted in self.services.get(name).map(|service| service.wants().to_vec()).unwrap_or_default() {
            if let Some(service) = self.services.get_mut(&wanted) {
                service.start();
            }
        }
    }

    fn status(&self) -> Vec<UnitStatus> {
        self.services.values().map(Service::status).collect()
    }

    /// Reaps exited processes, including the host's orphans.
    fn reap(&mut self) {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            let status = ExitStatus::from_raw(status.as_raw());
            if let Some(service) = self.services.values_mut().find(|service| service.has_process(pid)) {
                service.exited(status, Instant::now());
            }
        }
    }

    fn advance(&mut self, now: Instant) {
        for service in self.services.values_mut() {
            service.tick(now);
        }
        let queued = self.services.iter().filter(|(_, service)| service.is_queued());
        let ready: Vec<String> =
            queued.filter(|(_, service)| self.may_launch(service)).map(|(name, _)| name.clone()).collect();
        for name in ready {
            if let Some(service) = self.services.get_mut(&name) {
                service.launch(now);
            }
        }
    }

    /// Whether all units in After= have settled. Targets and unknown units are ignored.
    fn may_launch(&self, service: &Service) -> bool {
        service.after().iter().all(|name| self.services.get(name).is_none_or(Service::is_settled))
    }
}
