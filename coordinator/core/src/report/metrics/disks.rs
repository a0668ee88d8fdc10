//! The series of disk space.

use super::Samples;
use crate::describe::disk_space;
use crate::state::{Phase, State};

pub fn add(samples: &mut Samples, state: &State) {
    for (id, host) in state.hosts.iter().filter(|(_, host)| host.receives_plans()) {
        let Some(disk) = disk_space::host(state, host) else { continue };
        let name = ("host", host.name.as_str());
        for consumer in &disk.consumers {
            let service = ("service", consumer.service.as_ref().map_or("", |it| it.as_str()));
            let mut of = samples.with(&[name, ("category", consumer.category.code()), service]);
            let help = "The disk space of a service, or of another category, on the host.";
            of.value("muster_disk_used_bytes", help, consumer.bytes as f64);
            if let Some(bytes) = consumer.growth.bytes_per_day {
                of.value("muster_disk_growth_bytes_per_day", "Its lasting growth.", bytes as f64);
            }
        }
        for (member, row) in state.members_on(id).filter(|(_, row)| row.phase == Phase::Active) {
            let Some(view) = disk_space::member(state, member, None) else { continue };
            let slot = row.slot.to_string();
            let mut of = samples.with(&[("service", row.slot.service.as_str()), ("slot", &slot), name]);
            of.value(
                "muster_member_disk_bytes",
                "The member's volumes, writable layer and log.",
                view.bytes as f64,
            );
            of.flag(
                "muster_member_disk_stopped",
                "Whether it is stopped for disk space.",
                view.stopped.is_some(),
            );
            if let Some(limit) = view.limit_bytes {
                of.value("muster_member_disk_limit_bytes", "Its `resources.disk`.", limit as f64);
            }
        }
    }
}
