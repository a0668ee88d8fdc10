//! `muster metrics`: lists the members' scrape targets, optionally as a Prometheus target file.

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::view::{MemberView, PlatformView, ServiceView};
use serde::Serialize;

use super::status;
use crate::app::App;
use crate::client::CALL_RETRY;
use crate::exit::{Exit, Failure};
use crate::output::{Table, Tone};

/// The kind of the services that export other services' metrics.
const KIND: &str = "exporter";

/// One group of a target file (`file_sd_configs`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Target {
    targets: Vec<String>,
    labels: Labels,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Labels {
    #[serde(rename = "__metrics_path__")]
    path: String,
    platform: String,
    engine: String,
    service: String,
    slot: String,
    host: String,
}

pub async fn run(app: &App, service: Option<&Name>) -> Result<Exit> {
    let view = app.client()?.status(CALL_RETRY).await?;
    let found = targets(&view, service);
    if app.console.is_json() {
        // Print an empty list too, so that a target file can become empty.
        app.console.json(&found)?;
        return Ok(Exit::Ok);
    }
    let others = discovered(&view);
    if found.is_empty() {
        if let Some(name) = service {
            status::find(&view, name)?;
        }
        let (message, hint) = match &others {
            Some(others) => ("no service has an exporter (`metrics: true`)", others.as_str()),
            None => {
                ("no member exports metrics", "set `metrics: true` on a service in the spec, and apply it")
            }
        };
        return Err(Failure::new(Exit::Error, message).hint(hint).into());
    }
    let mut table = Table::new(&["SLOT", "HOST", "ENGINE", "TARGET", "PATH"]);
    for one in found {
        let Labels { slot, host, engine, path, .. } = one.labels;
        table.row(Tone::Plain, [slot, host, engine, one.targets.join(","), path]);
    }
    app.console.say(table.render(app.console.paint))?;
    if let Some(others) = others {
        app.console.say(format!("\n{others}"))?;
    }
    Ok(Exit::Ok)
}

/// Where the other targets are. They are not listed, because only the platform's own Prometheus can reach them.
fn discovered(view: &PlatformView) -> Option<String> {
    let name = &view.services.iter().find(|service| service.kind.as_str() == "prometheus")?.name;
    Some(format!(
        "{name} also scrapes hosts, coordinators, gateways and apps; run `muster tunnel {name} --local-port 9090` \
         and open http://localhost:9090/targets"
    ))
}

fn targets(view: &PlatformView, only: Option<&Name>) -> Vec<Target> {
    let exporters = view.services.iter().filter(|service| service.kind.as_str() == KIND);
    let wanted = exporters.filter_map(|exporter| {
        let owner = view.services.iter().find(|one| Some(&one.name) == exporter.owner.as_ref())?;
        only.is_none_or(|only| *only == owner.name).then_some((owner, exporter))
    });
    wanted.flat_map(|(owner, exporter)| of_service(view, owner, exporter)).collect()
}

fn of_service(view: &PlatformView, owner: &ServiceView, exporter: &ServiceView) -> Vec<Target> {
    let urls = exporter.endpoints.values().flatten();
    let target = |url: &String| {
        let (place, path) = url.strip_prefix("http://")?.split_once('/')?;
        let (engine, service, member) = match path.split('/').collect::<Vec<_>>()[..] {
            // A relay's path identifies the member whose metrics it forwards.
            [engine, service, slot] => {
                let service = view.services.iter().find(|one| one.name.as_str() == service)?;
                let member = service.members.iter().rfind(|one| one.slot.index.to_string() == slot)?;
                (engine, service, member)
            }
            _ => {
                let (address, _) = place.split_once(':')?;
                let serves = |one: &&MemberView| one.addresses.values().any(|a| a == address);
                (owner.kind.as_str(), owner, exporter.members.iter().find(serves)?)
            }
        };
        let labels = Labels {
            path: format!("/{path}"),
            platform: view.platform.to_string(),
            engine: engine.to_owned(),
            service: service.name.to_string(),
            slot: format!("{}/{}", service.name, member.slot.index),
            host: member.host.to_string(),
        };
        Some(Target { targets: vec![place.to_owned()], labels })
    };
    urls.filter_map(target).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use muster_model::view::HealthWord;

    use super::*;
    use crate::pages::sample;

    fn view() -> PlatformView {
        let mut view = sample::platform();
        let mut exporter = sample::service("pg-main-metrics", KIND, 2, HealthWord::Healthy, 1);
        exporter.owner = Some(sample::name("pg-main"));
        let mut urls = Vec::new();
        for member in &mut exporter.members {
            let address = format!("172.31.50.{}", member.slot.index);
            urls.push(format!("http://{address}:9187/metrics"));
            member.addresses.insert(sample::name("monnet"), address);
        }
        exporter.endpoints = BTreeMap::from([("metrics".to_owned(), urls)]);
        view.services.push(exporter);
        view
    }

    #[test]
    fn targets_are_labelled_with_the_monitored_member() {
        let found = targets(&view(), None);
        assert_eq!(
            serde_json::to_value(&found[1]).unwrap(),
            serde_json::json!({
                "targets": ["172.31.50.2:9187"],
                "labels": { "__metrics_path__": "/metrics", "platform": "shop", "engine": "postgres",
                    "service": "pg-main", "slot": "pg-main/2", "host": "h2" },
            })
        );
        assert_eq!(targets(&view(), Some(&sample::name("pg-main"))), found);
        assert!(targets(&view(), Some(&sample::name("web"))).is_empty());
    }

    #[test]
    fn relayed_targets_are_labelled_with_their_source() {
        let mut view = view();
        let etcd = sample::service("pg-main-etcd", "etcd", 3, HealthWord::Healthy, 1);
        let mut relay = sample::service("pg-main-relay", KIND, 2, HealthWord::Healthy, 1);
        relay.owner = Some(sample::name("pg-main"));
        let urls = ["etcd/pg-main-etcd/3", "patroni/pg-main/1", "etcd/pg-main-etcd/9"];
        let urls = urls.map(|path| format!("http://172.31.50.7:9290/{path}")).to_vec();
        relay.endpoints = BTreeMap::from([("metrics".to_owned(), urls)]);
        view.services = vec![view.services.remove(0), etcd, relay];
        let found = targets(&view, None);
        let told = found.iter().map(|one| (one.labels.engine.as_str(), one.labels.slot.as_str()));
        assert_eq!(told.collect::<Vec<_>>(), [("etcd", "pg-main-etcd/3"), ("patroni", "pg-main/1")]);
        assert_eq!(found[0].labels.path, "/etcd/pg-main-etcd/3");
        assert_eq!((found[0].labels.host.as_str(), found[0].labels.service.as_str()), ("h3", "pg-main-etcd"));
    }
}
