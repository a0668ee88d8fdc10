//! Checks that reads and writes through all coordinators are linearizable while coordinators are killed and frozen.

use std::time::Duration;

use futures::future::join_all;
use muster_cluster_tests::cluster::Cluster;
use muster_cluster_tests::operator::Operator;
use muster_cluster_tests::random::Random;
use muster_cluster_tests::register::Register;
use muster_property::History;
use tokio::time::{sleep, timeout};

const CLIENTS: usize = 5;
/// Faults per round.
const FAULTS: usize = 3;

/// Kills or freezes the leader or a follower, then restores it.
async fn fault(cluster: &mut Cluster, random: &mut Random) -> String {
    let leader = cluster.leader().await;
    let at = if random.below(4) == 0 { (leader + 1) % 3 } else { leader };
    let whom = if at == leader { "the leader" } else { "a follower" };
    let pause = random.below(2) == 0;
    let length = Duration::from_millis(600 + random.below(1_200));
    if pause {
        cluster.nodes[at].pause(true);
        sleep(length).await;
        cluster.nodes[at].pause(false);
    } else {
        cluster.nodes[at].kill().await;
        sleep(length).await;
        cluster.nodes[at].start();
    }
    sleep(Duration::from_millis(300 + random.below(500))).await;
    format!("{whom} {} for {length:?}", if pause { "paused" } else { "killed" })
}

async fn round(seed: u64) {
    let mut cluster = Cluster::three().await;
    let register = Register::new(seed, History::default());
    register.begin(&cluster.operator(cluster.leader().await)).await;
    let operators: Vec<Operator> = (0..3).map(|at| cluster.operator(at)).collect();
    let mut random = Random::new(seed);
    let clients = join_all((0..CLIENTS).map(|number| register.client(number, &operators)));
    let faults = async {
        let mut done = Vec::new();
        for _ in 0..FAULTS {
            done.push(fault(&mut cluster, &mut random).await);
        }
        register.end();
        done
    };
    let (_, faults) = tokio::join!(clients, faults);
    let began = std::time::Instant::now();
    let (known, open) = register.verify().unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
    let took = began.elapsed();
    println!("seed {seed}: {known} operations, {open} open, judged in {took:?}; {}", faults.join(", "));
}

/// Runs `MUSTER_LINEAR_ROUNDS` rounds (default 2), starting at the seed `MUSTER_LINEAR_SEED` (default: the time).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_histories_are_linearizable() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let rounds = number("MUSTER_LINEAR_ROUNDS").unwrap_or(2);
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let first = number("MUSTER_LINEAR_SEED").unwrap_or_else(|| now.map_or(1, |now| now.as_secs()));
    for seed in first..first + rounds {
        println!("round of seed {seed}");
        // Each round has its own platform, because an unresolved write could take effect in the next.
        timeout(Duration::from_secs(120), Box::pin(round(seed)))
            .await
            .expect("a round takes a quarter of a minute");
    }
}
