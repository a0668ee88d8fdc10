//! A client reaches one proxy on its own host and one on another through a virtual address, while they fail.

use muster_agent::network::balancer::{self, Balancer, Client, Clients};
use muster_model::ids::MemberId;
use muster_model::plan::{Attachment, VirtualAddress};

use super::*;

const VIRTUAL: Ipv4Addr = Ipv4Addr::new(169, 254, 64, 1);
const LOCAL: Ipv4Addr = Ipv4Addr::new(172, 31, 10, 20);
const GATEWAY: Ipv4Addr = Ipv4Addr::new(172, 31, 10, 17);
/// The app's addresses in `proxy`, which has its default route, and in `dbnet`.
const APP: [Ipv4Addr; 2] = [Ipv4Addr::new(172, 30, 0, 21), Ipv4Addr::new(172, 31, 10, 21)];

struct Scene {
    app: Member,
    local: TcpListener,
    remote: TcpListener,
    balancer: Balancer,
    clients: Clients,
}

/// `neighbour` is in `dbnet` only.
pub async fn check(network: &mut Network<Bridges>, plan: &HostNetwork, neighbour: &Member) {
    let (local, remote) = (Member::new("mu-dbnet", LOCAL, GATEWAY), Member::on_another_host(REMOTE));
    let app = Member::new("mu-proxy", APP[0], Ipv4Addr::new(172, 30, 0, 17));
    let mut plan = plan.clone();
    plan.rules.push(PortRule { address: LOCAL, port: 5000, ..plan.rules[0].clone() });
    // Docker's policy, and a default route that leads nowhere.
    sh("iptables -P FORWARD DROP && ip link add out0 type bridge && ip link set out0 up && \
        ip route add default dev out0");
    network.ensure(&plan, &[]).await;
    let _unlisted = local.listen(8404);
    let clients = [(MemberId(1), client(&[("proxy", APP[0]), ("dbnet", APP[1])]))].into();
    let (balancer, listeners) = (Balancer::default(), (local.listen(5000), remote.listen(5000)));
    let mut scene = Scene { app, local: listeners.0, remote: listeners.1, balancer, clients };
    scene.round().await;
    assert!(neighbour.connects(VIRTUAL, 5432).is_none(), "a member that does not use the service");
    assert!(scene.app.connects(VIRTUAL, 8404).is_none(), "a port that is not translated");
    assert!(scene.app.connects(LOCAL, 5000).is_none(), "the target's own address, from another network");

    scene.clients.insert(MemberId(2), client(&[("dbnet", CLIENT)]));
    scene.round().await;
    for bridged in [0, 1] {
        sh(&format!("echo {bridged} >/proc/sys/net/bridge/bridge-nf-call-iptables || true"));
        assert_eq!(scene.sources(&scene.app), [Some(GATEWAY), Some(APP[1])], "br_netfilter {bridged}");
        assert_eq!(scene.sources(neighbour), [Some(GATEWAY), Some(CLIENT)], "br_netfilter {bridged}");
    }

    sh("nft flush ruleset");
    network.ensure(&plan, &[]).await;
    assert!(scene.app.connects(VIRTUAL, 5432).is_none(), "the table is gone");
    tokio::time::sleep(Duration::from_secs(2)).await;
    scene.round().await;
    assert_eq!(scene.sources(&scene.app), [Some(GATEWAY), Some(APP[1])], "after a flush");

    silent_target(&mut scene, &remote).await;
    scene.balancer.apply(&Clients::new()).await.unwrap();
    assert!(!sh("nft list tables").contains("muster_links"));
    sh("iptables -P FORWARD ACCEPT && ip link del out0 && ip link del muster0");
}

/// Attempts that began before the failure was noticed succeed, and only the connections to the silent target end.
async fn silent_target(scene: &mut Scene, remote: &Member) {
    let mut open: Vec<TcpStream> = (0..30).map(|_| scene.app.connects(VIRTUAL, 5432).unwrap()).collect();
    let (kept, cut) = (accept_all(&scene.local), accept_all(&scene.remote));
    assert!(!kept.is_empty() && !cut.is_empty());
    let in_remote = |script: &str| sh(&format!("nsenter -t {} -n nft '{script}'", remote.0.id()));
    in_remote("table ip off { chain c { type filter hook input priority 0; policy drop; }; }");
    let attempts = scene.app.inside(|| {
        let attempt = || TcpStream::connect_timeout(&(VIRTUAL, 5432).into(), Duration::from_secs(8));
        (0..20).map(|_| std::thread::spawn(attempt)).collect::<Vec<_>>()
    });
    assert!(scene.round().await.is_empty(), "not lost after one check");
    let connected: Vec<_> = attempts.into_iter().map(|attempt| attempt.join().unwrap()).collect();
    assert!(connected.iter().all(Result::is_ok), "{connected:?}");
    assert_eq!(scene.sources(&scene.app), [Some(GATEWAY), None]);

    let mut lost = Vec::new();
    for _ in 0..10 {
        lost.extend(scene.round().await);
    }
    assert_eq!(lost, [REMOTE]);
    balancer::close(&[REMOTE].into(), &[(APP[0], scene.app.0.id())].into()).await.unwrap();
    open.retain(|stream| stream.take_error().unwrap().is_none());
    assert_eq!(open.len(), kept.len(), "{} were to be closed", cut.len());

    in_remote("delete table ip off");
    scene.round().await;
    assert_eq!(scene.sources(&scene.app), [Some(GATEWAY), Some(APP[1])], "it is back");
}

impl Scene {
    async fn round(&mut self) -> Vec<Ipv4Addr> {
        let results = self.balancer.check(&self.clients).await;
        let lost = self.balancer.record(&self.clients, results, |_| false);
        self.balancer.apply(&self.clients).await.unwrap();
        lost.into_iter().collect()
    }

    /// Connects 30 times. Returns the source that the local and the remote target saw, if they got a connection.
    fn sources(&self, from: &Member) -> [Option<Ipv4Addr>; 2] {
        let targets = [&self.local, &self.remote];
        drop(targets.map(accept_all));
        let _open: Vec<_> = (0..30).map(|_| from.connects(VIRTUAL, 5432).unwrap()).collect();
        targets.map(|target| match accept_all(target).pop()?.1 {
            SocketAddr::V4(source) => Some(*source.ip()),
            SocketAddr::V6(_) => None,
        })
    }
}

fn accept_all(listener: &TcpListener) -> Vec<(TcpStream, SocketAddr)> {
    listener.set_nonblocking(true).unwrap();
    std::iter::from_fn(|| listener.accept().ok()).collect()
}

fn client(attachments: &[(&str, Ipv4Addr)]) -> Client {
    let attachment = |(network, address): &(&str, Ipv4Addr)| Attachment {
        network: Name::new(*network).unwrap(),
        address: *address,
    };
    let link = VirtualAddress {
        name: "orders".to_owned(),
        address: VIRTUAL,
        network: Name::new("dbnet").unwrap(),
        ports: vec![(5432, 5000)],
        targets: vec![LOCAL, REMOTE],
        unready: Vec::new(),
        election: None,
    };
    Client { attachments: attachments.iter().map(attachment).collect(), links: vec![link] }
}
