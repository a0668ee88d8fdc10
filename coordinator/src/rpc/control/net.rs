//! Builds the mesh's connectivity matrix from each host's latest measurements.

use std::collections::BTreeMap;

use muster_model::ids::{HostId, Name};
use muster_model::link::{CellView, HostWrong, Link, Links, NetView};
use muster_model::observed::Condition;
use muster_proto::control as pb;
use tonic::{Response, Status};

use super::{Controls, view};

/// A tunnel whose last handshake is older than this is down. WireGuard repeats the handshake every two minutes.
const HANDSHAKE_OLD_S: u64 = 180;

/// One host's inputs to the matrix.
struct MeshHost {
    name: Name,
    /// Whether it sends heartbeats. A host that is out of service because of its mesh still measures its links.
    up: bool,
    conditions: Vec<Condition>,
    links: Option<Links>,
}

impl Controls {
    pub(super) async fn net_of_hosts(&self) -> Result<Response<pb::View>, Status> {
        self.must_lead()?;
        let state = self.read().await?;
        let sessions = self.parts.sessions.views();
        let known = |(id, host): (&HostId, &muster_core::state::Host)| {
            let report = sessions.get(id).and_then(|session| session.report.as_ref());
            let known = MeshHost {
                name: host.name.clone(),
                up: host.receives_plans(),
                conditions: host.conditions.clone(),
                links: report.and_then(|report| report.links.clone()),
            };
            (id.clone(), known)
        };
        Ok(view(&matrix(&state.hosts.iter().map(known).collect())))
    }
}

/// Every ordered pair of hosts, by name.
fn matrix(hosts: &BTreeMap<HostId, MeshHost>) -> NetView {
    let mut net = NetView::default();
    let mut sorted: Vec<(&HostId, &MeshHost)> = hosts.iter().collect();
    sorted.sort_by(|(_, a), (_, b)| a.name.cmp(&b.name));
    for (_, from) in &sorted {
        net.hosts.extend(of_host(from).into_iter().map(|wrong| HostWrong { host: from.name.clone(), wrong }));
        for (id, to) in sorted.iter().filter(|(_, to)| to.name != from.name) {
            net.cells.push(cell(from, id, to));
        }
    }
    net
}

/// Problems of the host itself, rather than of one link.
fn of_host(host: &MeshHost) -> Vec<String> {
    if !host.up {
        return vec![
            "down: no heartbeat from its agent; run `systemctl status muster-agent` on the host".to_owned(),
        ];
    }
    let concerns = |condition: &&Condition| {
        let code = condition.code.as_str();
        code.starts_with("net-") || code.starts_with("mesh-") || code == "no-echo"
    };
    let reported = host.conditions.iter().filter(concerns);
    let mut wrong: Vec<String> = reported.map(|condition| condition.text.clone()).collect();
    if host.links.as_ref().is_some_and(|links| !links.forwards) {
        wrong.push(
            "net.ipv4.ip_forward is 0, so its members cannot reach other hosts: run `sysctl -w \
             net.ipv4.ip_forward=1`, and check /etc/sysctl.d for a file that resets it"
                .to_owned(),
        );
    }
    wrong
}

fn cell(from: &MeshHost, to_id: &HostId, to: &MeshHost) -> CellView {
    let link = from.links.as_ref().and_then(|links| links.links.iter().find(|link| link.to == *to_id));
    let fresh = link.filter(|_| from.up);
    let wrong = match (fresh, &from.links) {
        _ if !from.up => "not measured: no heartbeat from the source host's agent".to_owned(),
        (Some(link), Some(links)) => of_link(link, links, to),
        (_, None) => "not measured yet: its agent just started, or is older than this coordinator".to_owned(),
        (None, Some(_)) => {
            "not in its mesh yet; if this persists, run `muster explain HOST` and check the muster-agent \
             log on that host"
                .to_owned()
        }
    };
    CellView {
        from: from.name.clone(),
        to: to.name.clone(),
        round_trip_us: fresh.and_then(|link| link.round_trip_us),
        packet: fresh.and_then(|link| link.packet),
        wrong,
    }
}

fn of_link(link: &Link, links: &Links, to: &MeshHost) -> String {
    let (port, mtu) = (links.port, links.mtu);
    if link.answered == 0 {
        return silent(link, port, to);
    }
    if link.packet != Some(mtu) {
        let most = link.packet.unwrap_or_default();
        return format!(
            "packets of {mtu} bytes are dropped (the largest that passes is {most}), so large responses \
             hang. Allow ICMP `fragmentation needed`, or raise the path MTU to {} bytes",
            mtu + 80
        );
    }
    if link.answered < link.asked {
        let lost = link.asked - link.answered;
        return format!("{lost} of {} pings lost: check the uplinks and load of both hosts", link.asked);
    }
    String::new()
}

fn silent(link: &Link, port: u16, to: &MeshHost) -> String {
    if !to.up {
        return format!("no response, and {} is down", to.name);
    }
    match link.handshake_s {
        Some(age) if age < HANDSHAKE_OLD_S => format!(
            "no response, although the last WireGuard handshake was {age} s ago: the link just failed, or \
             {} drops traffic from muster0",
            to.name
        ),
        _ => format!(
            "no response and no tunnel: open {port}/udp to {} in the firewalls of both hosts and their \
             providers, and check that muster-mesh runs on both (`systemctl status muster-mesh`)",
            to.name
        ),
    }
}

#[cfg(test)]
mod tests {
    use muster_model::time::Timestamp;

    use super::*;

    fn id(number: u8) -> HostId {
        HostId::new(format!("{number:016x}")).unwrap()
    }

    fn link(to: u8) -> Link {
        Link {
            to: id(to),
            address: [10, 210, 0, to].into(),
            asked: 5,
            answered: 5,
            round_trip_us: Some(500),
            packet: Some(1_370),
            handshake_s: Some(20),
        }
    }

    fn host(number: u8, links: Vec<Link>) -> (HostId, MeshHost) {
        let links = Links { at: Timestamp(0), forwards: true, port: 51_820, mtu: 1_370, links };
        let name = Name::new(format!("h{number}")).unwrap();
        (id(number), MeshHost { name, up: true, conditions: Vec::new(), links: Some(links) })
    }

    fn pair(change: impl FnOnce(&mut MeshHost, &mut MeshHost)) -> NetView {
        let mut hosts = BTreeMap::from([host(1, vec![link(2)]), host(2, vec![link(1)])]);
        let (mut one, mut two) = (hosts.remove(&id(1)).unwrap(), hosts.remove(&id(2)).unwrap());
        change(&mut one, &mut two);
        matrix(&BTreeMap::from([(id(1), one), (id(2), two)]))
    }

    fn first(known: &mut MeshHost) -> &mut Link {
        &mut known.links.as_mut().unwrap().links[0]
    }

    #[test]
    fn a_healthy_mesh_lists_every_pair_without_problems() {
        let net = pair(|_, _| {});
        assert!(net.is_good(), "{net:?}");
        let pairs: Vec<String> = net.cells.iter().map(|cell| format!("{} {}", cell.from, cell.to)).collect();
        assert_eq!(pairs, ["h1 h2", "h2 h1"]);
    }

    #[test]
    fn each_fault_is_named_in_its_cell() {
        let wrong = |net: NetView| net.cells[0].wrong.clone();
        let silent = |handshake| {
            pair(move |one, _| {
                let link = first(one);
                (link.answered, link.round_trip_us, link.packet, link.handshake_s) =
                    (0, None, None, handshake);
            })
        };
        assert!(wrong(silent(None)).contains("open 51820/udp to h2"));
        assert!(wrong(silent(Some(300))).contains("open 51820/udp"));
        assert!(wrong(silent(Some(20))).contains("handshake was 20 s ago"));
        let narrow = wrong(pair(|one, _| first(one).packet = Some(1_280)));
        assert!(narrow.contains("1370 bytes are dropped (the largest that passes is 1280)"), "{narrow}");
        assert!(wrong(pair(|one, _| first(one).answered = 3)).starts_with("2 of 5 pings lost"));
        assert!(wrong(pair(|one, _| one.links = None)).contains("not measured yet"));
        assert!(wrong(pair(|one, _| one.links.as_mut().unwrap().links.clear())).contains("not in its mesh"));
    }

    #[test]
    fn a_silent_agents_old_numbers_are_not_shown() {
        let net = pair(|one, _| one.up = false);
        assert_eq!((net.cells[0].round_trip_us, net.cells[0].packet), (None, None));
        assert!(net.cells[0].wrong.contains("no heartbeat"));
        assert!(net.hosts[0].wrong.starts_with("down"));
    }

    #[test]
    fn disabled_forwarding_and_network_conditions_are_reported_per_host() {
        let net = pair(|one, two| {
            one.links.as_mut().unwrap().forwards = false;
            let reported = |code: &str| Condition { code: code.to_owned(), text: format!("{code} text") };
            two.conditions = vec![reported("mesh-device"), reported("disk-full")];
        });
        assert_eq!(net.hosts.len(), 2, "{:?}", net.hosts);
        assert!(net.hosts[0].wrong.contains("ip_forward"));
        assert_eq!(net.hosts[1].wrong, "mesh-device text");
    }
}
