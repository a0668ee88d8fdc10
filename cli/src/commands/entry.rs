//! `muster entry move`: the switchover of a gateway, addressed by host.

use anyhow::Result;
use muster_model::spec::GATEWAY_KIND;

use super::op;
use crate::app::App;
use crate::args::EntryCommand;
use crate::ask::Risk;
use crate::client::CALL_RETRY;
use crate::exit::{Exit, Failure};

pub async fn run(app: &App, EntryCommand::Move { host, gateway, wait }: EntryCommand) -> Result<Exit> {
    let client = app.client()?;
    let view = client.status(CALL_RETRY).await?;
    let gateways = view.services.iter().filter(|it| {
        it.kind.as_str() == GATEWAY_KIND && gateway.as_ref().is_none_or(|name| it.name == *name)
    });
    let members: Vec<_> =
        gateways.flat_map(|it| &it.members).filter(|member| member.host == host && member.ready).collect();
    let slot = match members[..] {
        [member] => &member.slot,
        [] => {
            let failure =
                Failure::new(Exit::Refused, format!("the gateway has no ready member on a host {host}"));
            return Err(failure.hint("`muster ps` lists the members and their hosts").into());
        }
        _ => {
            return Err(Failure::new(Exit::Usage, format!("{host} has several gateways"))
                .hint("pass --gateway")
                .into());
        }
    };
    app.confirm(
        Risk::Disruptive,
        &format!("Move the floating address of {} to {host}? Open connections are lost.", slot.service),
    )?;
    let id =
        op::start(&client, op::request("switchover", slot.service.as_str(), slot.to_string(), None)).await?;
    op::follow(app, &client, id, wait.detach).await
}
