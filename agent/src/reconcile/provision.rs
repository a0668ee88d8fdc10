//! Provides what a container needs on the host immediately before it is created or started: its user, volumes and files.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use muster_model::observed::Refusal;
use muster_model::plan::{APP_USER, HostPlan, MemberPlan, UserIds, VolumeSpec};
use muster_runtime::simulated;

use crate::container::host_mounts::Protection;
use crate::container::image_reader::ImageReader;
use crate::container::runtime::{Bind, NewContainer};
use crate::container::{launcher, options, profile, user};
use crate::reconcile::step_error::StepError;
use crate::shared::Shared;
use crate::storage::files::FilesError;

const PASSWD: &str = "/etc/passwd";

/// Prepares everything that a new container mounts, and returns its definition.
pub(super) async fn for_create(
    shared: &Shared,
    plan: &Arc<HostPlan>,
    member: &MemberPlan,
    first: bool,
) -> Result<NewContainer, StepError> {
    let mut wanted = profile::container(plan, member, &shared.places(member.member), first);
    if !member.rendered.options.is_default() || wanted.command.is_empty() {
        let image = shared.runtime.image_config(&wanted.image).await?;
        let user = match options::image_user(&member.rendered, &image) {
            Some(spec) => look_up(shared, &wanted, spec).await?,
            None => member.rendered.user,
        };
        options::apply(&mut wanted, member, &image, user, &shared.sources(member.member)).map_err(setup)?;
    }
    wanted.deviations.host_mounts = host_mounts(shared, member).await?;
    provide(shared, plan, member, wanted.user).await?;
    if needs_passwd(member, &wanted) && provide_passwd(shared, member, &wanted).await? {
        let source = shared.files.passwd(member.member);
        wanted.mounts.push(Bind { source, target: PASSWD.to_owned(), read_only: true });
    }
    Ok(wanted)
}

/// Prepares the host for the start of the member's existing container.
pub(super) async fn for_start(
    shared: &Shared,
    plan: &Arc<HostPlan>,
    member: &MemberPlan,
) -> Result<(), StepError> {
    let user = shared.state().host.user(member).unwrap_or(member.rendered.user);
    // Docker resolves their paths again at every start.
    host_mounts(shared, member).await?;
    provide(shared, plan, member, user).await?;
    let container = profile::container(plan, member, &shared.places(member.member), false);
    // A reboot deletes it.
    if needs_passwd(member, &container) && !shared.files.passwd(member.member).exists() {
        provide_passwd(shared, member, &container).await?;
    }
    Ok(())
}

/// Whether the container runs as [`APP_USER`], with the `/etc/passwd` of its image.
fn needs_passwd(member: &MemberPlan, container: &NewContainer) -> bool {
    let mounts = container.mounts.iter().chain(&container.deviations.host_mounts).map(|mount| &mount.target);
    member.rendered.user == APP_USER
        && member.rendered.options.user.is_none()
        && !mounts.chain(container.tmpfs.keys()).any(|target| Path::new(PASSWD).starts_with(target))
}

/// Writes the image's `/etc/passwd` with [`APP_USER`]. False if it cannot be read, which must not prevent a start.
async fn provide_passwd(
    shared: &Shared,
    member: &MemberPlan,
    container: &NewContainer,
) -> Result<bool, StepError> {
    let read = async {
        let reader = ImageReader::open(shared.runtime.as_ref(), container).await?;
        let text = reader.text(PASSWD).await;
        reader.close().await;
        text
    };
    match read.await {
        Ok(text) => shared.files.write_passwd(member, &user::with_entry(&text, APP_USER)).map_err(files)?,
        Err(error) => {
            tracing::warn!(member = %member.member, %error, "cannot read the image's users");
            return Ok(false);
        }
    }
    Ok(true)
}

async fn host_mounts(shared: &Shared, member: &MemberPlan) -> Result<Vec<Bind>, StepError> {
    let mounts = member.rendered.options.host_mounts.clone();
    if mounts.is_empty() {
        return Ok(Vec::new());
    }
    let mut configured = shared.runtime.private_paths().await?;
    configured.push(shared.files.root().to_owned());
    let state = shared.state_dir().to_owned();
    // A granted path can be on a network file system that hangs.
    let resolved = simulated::blocking(move || {
        let protection = Protection::read(&state, configured)?;
        mounts.iter().map(|mount| protection.bind(mount)).collect::<Result<Vec<_>, String>>()
    });
    resolved.await.unwrap_or_else(|error| Err(error.to_string())).map_err(setup)
}

async fn look_up(shared: &Shared, container: &NewContainer, spec: &str) -> Result<UserIds, StepError> {
    let reader = ImageReader::open(shared.runtime.as_ref(), container).await?;
    let (passwd, group) = (reader.text(PASSWD).await, reader.text("/etc/group").await);
    reader.close().await;
    user::resolve(spec, &passwd?, &group?).map_err(setup)
}

async fn provide(
    shared: &Shared,
    plan: &Arc<HostPlan>,
    member: &MemberPlan,
    user: UserIds,
) -> Result<(), StepError> {
    shared.volumes.inherit(plan, member).map_err(StepError::Refused)?;
    let (known, lent) = {
        let state = shared.state();
        let lent = state.host.memory.values().any(|memory| memory.setup.lenders.contains(&member.member));
        (state.host.ledger.volumes.get(&member.member).cloned(), lent)
    };
    for volume in shared.volumes.to_seed(plan, member, known.as_ref(), lent) {
        seed(shared, plan, member, volume, user).await?;
    }
    let lost = |found: String| StepError::Refused(Refusal::VolumeLost { found });
    shared.volumes.prepare_as(plan, member, user, known.as_ref()).map_err(lost)?;
    for volume in &member.rendered.options.shared_volumes {
        if let Some(why) = shared.volumes.unavailable(plan, volume) {
            return Err(StepError::Refused(why));
        }
        let failed = |error| setup(format!("cannot share volume {}: {error}", volume.volume));
        shared.volumes.admit(member, user, volume).map_err(failed)?;
    }
    let secrets = Arc::clone(&shared.state().secrets);
    shared.files.sync_as(member, Some(user), &secrets).map_err(files)?;
    if member.rendered.options.needs_launcher() {
        shared.files.write_variables(member, user, &secrets).map_err(files)?;
        let installed = launcher::install(&shared.sources(member.member).launcher);
        installed.map_err(|error| setup(format!("cannot install the launcher: {error}")))?;
    }
    shared.files.reloaded(member.member, &BTreeSet::new());
    Ok(())
}

async fn seed(
    shared: &Shared,
    plan: &Arc<HostPlan>,
    member: &MemberPlan,
    volume: VolumeSpec,
    user: UserIds,
) -> Result<(), StepError> {
    let name = volume.name.clone();
    let failed = |error: String| setup(format!("cannot fill volume {name} from the image: {error}"));
    let mut archive = shared.volumes.spool().map_err(|error| failed(error.to_string()))?;
    let container = profile::container(plan, member, &shared.places(member.member), false);
    let reader = ImageReader::open(shared.runtime.as_ref(), &container).await?;
    let exists = reader.directory(&volume.path, &mut archive).await;
    reader.close().await;
    let archive = exists.map_err(|error| failed(error.to_string()))?.then_some(archive);
    let (volumes, plan, member) = (shared.volumes.clone(), Arc::clone(plan), member.clone());
    let filled = simulated::blocking(move || volumes.seed(&plan, &member, &volume, user, archive)).await;
    filled.unwrap_or_else(|error| Err(error.to_string())).map_err(failed)
}

fn setup(problem: String) -> StepError {
    StepError::Refused(Refusal::Setup { problem })
}

fn files(error: FilesError) -> StepError {
    StepError::Refused(match error {
        FilesError::SecretMissing(name) => Refusal::SecretMissing { name },
        FilesError::Variable { .. } => Refusal::Setup { problem: error.to_string() },
        other => Refusal::Engine { message: other.to_string() },
    })
}
