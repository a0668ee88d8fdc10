//! The option `--ha`: a standby for volumes, and what the loss of a host costs each service.

use super::Context;
use crate::import::model::{App, Engine, Field, Platform, Setting};
use crate::import::report::Origin;

pub fn protect(cx: &mut Context<'_>, platform: &mut Platform) {
    for database in &platform.databases {
        let cost = match database.engine {
            Engine::Postgres => "writes pause for about 7 s, and no committed transaction is lost",
            Engine::Mariadb => {
                "writes pause for about 6 s, and no committed transaction is lost. Give every table a primary key: large changes to a table without one can stall all writes"
            }
            Engine::Redis => {
                "writes pause for about 7 s. Replication is asynchronous: the last milliseconds of writes can be lost, and up to 7 s of them in a partition"
            }
            Engine::S3 => "writes pause for about 6 s, and no stored object is lost",
            Engine::Nats => {
                "clients reconnect within seconds, and messages in transit can be lost. Only streams with three replicas stay available"
            }
        };
        cx.report.changed(&database.origin, format!("if a host is lost, {cost}"));
    }
    for app in &mut platform.apps {
        // Shared volumes fail over together, so all owners need the same settings.
        if app.volumes.iter().any(|volume| volume.from.is_none()) {
            let standby = [("failover", Setting::text("automatic"))];
            app.fields.push(Field::new("standby", Setting::map(standby)));
        }
        cx.report.changed(&app.origin, format!("if a host is lost, {}", cost(app)));
        for port in app.ports.iter().filter(|port| port.publish.is_some_and(|at| !at.ip().is_loopback())) {
            let service = &app.origin.service;
            let message = format!(
                "the address of a published port is lost with its host; for HTTP, import with `--host {service}=NAME`"
            );
            cx.report.todo(&port.origin, message);
        }
    }
    if let Some(gateway) = &platform.gateway {
        cx.report.todo(
            &Origin { key: gateway.name.clone(), ..cx.project.root.origin.clone() },
            "if a host is lost, connections to its address fail until it returns. Give the gateway an `entry`, so that the public address follows the healthy hosts: see docs/guides/entry-point.md",
        );
    }
}

fn cost(app: &App) -> &'static str {
    if !app.volumes.is_empty() {
        "it resumes on the standby copy of its volumes after about 15 s plus its start time, and normally loses at most the last 5 s of changes (never more than `standby.max_loss`, 60 s)"
    } else if app.replicas > 1 {
        "the other replicas continue to serve; it has no volume to lose"
    } else {
        "it is replaced on another host after about 10 s plus its start time, and has no volume to lose; if it can run twice, `replicas: 2` avoids that pause"
    }
}
