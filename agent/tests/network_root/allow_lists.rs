//! A published port with an allow-list, reached by DNAT as Docker sets it up, and through a userland proxy.

use muster_model::network::AllowList;

use super::*;

const HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
const PUBLISHED: u16 = 15_432;

pub async fn check(network: &mut Network<Bridges>, plan: &HostNetwork) {
    let outside = Member::namespace();
    let pid = outside.0.id();
    sh(&format!(
        "ip link add up0 type veth peer name eth0 netns {pid} && ip addr add {HOST}/24 dev up0 && ip link set up0 up && \
         nsenter -t {pid} -n sh -ec 'ip addr add {OUTSIDE}/24 dev eth0; ip link set eth0 up'"
    ));
    let dnat = format!("PREROUTING -p tcp --dport {PUBLISHED} -j DNAT --to-destination {SERVER}:5432");
    let mut allow = async |sources: &[&str]| {
        let mut plan = plan.clone();
        let sources = sources.iter().map(|source| source.parse().unwrap()).collect();
        plan.rules[0].public = true;
        plan.rules[0].allow =
            Some(AllowList { published: (Ipv4Addr::UNSPECIFIED, PUBLISHED).into(), sources });
        assert!(!codes(&network.ensure(&plan, &[]).await).contains(&"net-filter"));
    };
    let (with, without) = (["198.51.100.0/24", "192.0.2.2/32", "192.0.2.2/31"], ["198.51.100.0/24"]);

    sh(&format!("iptables -t nat -A {dnat}"));
    allow(&with).await;
    assert!(outside.connects(HOST, PUBLISHED).is_some(), "an allowed source");
    allow(&without).await;
    assert!(outside.connects(HOST, PUBLISHED).is_none(), "another source");
    sh(&format!("iptables -t nat -D {dnat}"));

    let _proxy = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PUBLISHED)).unwrap();
    assert!(outside.connects(HOST, PUBLISHED).is_none(), "another source, at the userland proxy");
    assert!(connect(Ipv4Addr::LOCALHOST, PUBLISHED).is_some(), "the host itself");
    allow(&with).await;
    assert!(outside.connects(HOST, PUBLISHED).is_some(), "an allowed source, at the userland proxy");
    sh("ip link del up0");
    network.ensure(plan, &[]).await;
}
