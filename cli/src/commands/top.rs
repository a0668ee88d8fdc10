//! `muster top`: the CPU, memory and disk use of members, beside their limits.

use anyhow::Result;
use muster_model::ids::Name;
use muster_model::view::labels::size;
use muster_model::view::{MemberUsageView, TopView, UsageUnavailable};
use muster_proto::control::StatusRequest;

use crate::app::App;
use crate::args::TopArgs;
use crate::client::{CALL_RETRY, decode};
use crate::exit::Exit;
use crate::output::{Table, Tone};

pub async fn run(app: &App, args: &TopArgs) -> Result<Exit> {
    let is_sql = args.queries || args.locks || args.cancel.is_some() || args.terminate.is_some();
    if let Some(target) = args.target.as_ref().filter(|_| is_sql) {
        return super::activity::run(app, target, args).await;
    }
    let (service, slot) = args.target.as_ref().map(|it| (&it.service, it.slot.as_ref())).unzip();
    let request =
        StatusRequest { service: service.map(Name::to_string).unwrap_or_default(), allow_stale: false };
    let view = app.client()?.call(CALL_RETRY, async |mut control| control.top(request.clone()).await).await?;
    let mut view: TopView = decode(&view)?;
    view.members.retain(|member| slot.flatten().is_none_or(|slot| member.slot == *slot));
    if app.console.is_json() {
        app.console.json(&view)?;
    } else if view.members.is_empty() {
        app.console.say("No member is running.")?;
    } else {
        let mut table = Table::new(&[
            "SLOT",
            "HOST",
            "CPU",
            "CPU LIMIT",
            "MEMORY",
            "MEMORY LIMIT",
            "MEMORY %",
            "DISK",
            "DISK GROWTH",
            "NOTE",
        ]);
        view.members.iter().for_each(|member| table.row(Tone::Plain, cells(member)));
        app.console.say(table.render(app.console.paint))?;
    }
    Ok(Exit::Ok)
}

fn cells(member: &MemberUsageView) -> [String; 10] {
    let cpu = |millis: u32| format!("{:.1}%", f64::from(millis) / 10.0);
    let (memory, limit) = (member.usage.map(|usage| usage.memory_bytes), member.memory_limit_bytes);
    let share = memory.and_then(|used| used.saturating_mul(100).checked_div(limit?));
    let note = member.unavailable.map_or("", |why| match why {
        UsageUnavailable::NotRunning if member.disk.is_some_and(|disk| disk.stopped.is_some()) => {
            "stopped for disk space"
        }
        UsageUnavailable::NotRunning => "not running",
        UsageUnavailable::NoResponse => "its host does not respond",
        UsageUnavailable::AgentTooOld => "its agent needs an upgrade",
        UsageUnavailable::NotMeasured => "not measured",
    });
    [
        Some(member.slot.to_string()),
        Some(member.host.to_string()),
        member.usage.map(|usage| cpu(usage.cpu_millis)),
        member.cpu_limit_millis.map(cpu),
        memory.map(size),
        limit.map(size),
        share.map(|share| format!("{share}%")),
        member.disk.map(|disk| match disk.limit_bytes {
            Some(limit) => format!("{} of {}", size(disk.bytes), size(limit)),
            None => size(disk.bytes),
        }),
        member.disk.and_then(|disk| disk.growth.label()),
        Some(note.to_owned()),
    ]
    .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
}
