//! One Galera member is partitioned and keeps running while the other two lose power. It is behind them, so the cluster must
//! not resume from its position.

use muster_model::time::Millis;

use crate::engines::MARIADB;
use crate::world::World;

/// How long the run continues after the power cuts.
const AFTERWARDS: Millis = Millis(20_000);

/// Runs this phase.
pub fn runs_on_alone(world: &mut World) -> Result<(), String> {
    let places: Vec<usize> = world.places(MARIADB).into_iter().map(|(_, at)| at).collect();
    let Some(alone) = world.rng.pick(&places).copied() else { return Ok(()) };
    // After five seconds the others evict the member, and commit writes that it does not see. After five more its supervisor
    // would restart it.
    let before = world.rng.between(5_500, 7_500);
    // The partition heals at about the time when the others boot.
    world.hosts[alone].mesh_at = world.now + before + world.rng.below(2_000);
    world.run(Millis(before))?;
    for at in places.into_iter().filter(|at| *at != alone) {
        let until = world.now + world.rng.between(500, 1_500);
        world.hosts[at].power_cut(until);
    }
    world.run(AFTERWARDS)
}
