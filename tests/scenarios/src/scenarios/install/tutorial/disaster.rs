//! The tutorial's site comes back from its backup repository alone.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::page::DOMAIN;
use super::{SOON, Site};
use crate::clock::{step, wait};
use crate::scenarios::backups::recover;
use crate::scenarios::gateway::https::Client;
use crate::scenarios::install::provision::succeeded;

/// Deploys a third version, destroys the hosts and the operator's images, and recovers on empty hosts.
pub fn run(site: Site<'_>, notes: &str) -> Result<Value> {
    let Site { platform, reader, pebble, mut repository, hosts } = site;
    let stored = || anyhow::Ok(repository.objects("images")?.iter().map(|(size, _)| size).sum::<u64>());
    let first = stored()?;
    let script = "sed -i 's/My notes/Our notes/' notes/urls.py; muster deploy; muster backup run
                  docker image ls --quiet deploy.invalid/web | xargs docker rmi --force";
    step("a third version is deployed and backed up", || succeeded(&mut reader.shell(script)))?;
    let added = stored()? - first;
    ensure!(added > 0 && added < first / 10, "the first image took {first} bytes, and the second {added}");

    let root = repository.file("acme-root.pem");
    fs::copy(pebble.root(), &root)?;
    drop(pebble);
    reader.finish()?;
    let platform = step("all hosts are destroyed", || recover::start_over(platform, &mut repository, 3))?;
    let command =
        recover::command(&platform, &repository, &platform.hosts()?, &repository.file("passphrase"));
    step("muster recover", || platform.cli.run(&recover::words(&command)))?;
    wait("the site", SOON, || {
        for gateway in hosts {
            let body = Client::new(&root).expect(200, gateway, &format!("https://{DOMAIN}/"), &[])?.body;
            ensure!(body == notes.replace("My notes", "Our notes"), "{gateway} serves {body:?}");
        }
        Ok(())
    })?;
    Ok(json!({ "first_image_bytes": first, "second_image_bytes": added }))
}
