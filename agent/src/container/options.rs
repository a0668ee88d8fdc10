//! Applies a member's `ContainerOptions` to the default container definition. Pure.

use std::path::PathBuf;

use muster_model::ids::MemberId;
use muster_model::plan::{ALLOWED_CAPABILITIES, ImageUser, MemberPlan, Rendered, UserIds};

use crate::container::launcher::{self, protocol};
use crate::container::profile::data_dir;
use crate::container::runtime::{Bind, Deviations, ImageConfig, NewContainer};
use crate::container::status::Setup;

/// Host paths that options mount.
#[derive(Debug, Clone)]
pub struct Sources {
    /// The launcher.
    pub launcher: PathBuf,
    /// The member's variables for the launcher.
    pub variables: PathBuf,
    /// The directory with all members' volumes.
    pub members: PathBuf,
}

/// Checks the capabilities that a container is to get.
///
/// # Errors
/// One of them is not allowed.
pub fn check_capabilities(capabilities: &[String]) -> Result<(), String> {
    match capabilities.iter().find(|capability| !ALLOWED_CAPABILITIES.contains(&capability.as_str())) {
        Some(capability) => Err(format!("capability {} is not allowed", capability.escape_debug())),
        None => Ok(()),
    }
}

/// The user that must be looked up in the image, as `USER[:GROUP]`.
#[must_use]
pub fn image_user<'a>(rendered: &'a Rendered, image: &'a ImageConfig) -> Option<&'a str> {
    rendered.options.user.as_ref().map(|user| match user {
        ImageUser::Default => image.user.as_str(),
        ImageUser::Named(name) => name.as_str(),
    })
}

/// Changes `wanted` as the member's options say. `user` has the ids that the container's process will have.
///
/// # Errors
/// Neither the plan nor the image names a program.
pub fn apply(
    wanted: &mut NewContainer,
    member: &MemberPlan,
    image: &ImageConfig,
    user: UserIds,
    sources: &Sources,
) -> Result<(), String> {
    let options = &member.rendered.options;
    let setup = Setup {
        user: options.user.is_some().then_some(user),
        launcher: options.needs_launcher(),
        lenders: options.shared_volumes.iter().map(|shared| shared.owner).collect(),
    };
    wanted.labels.extend(setup.labels());
    wanted.user = user;
    wanted.deviations = Deviations {
        entrypoint: None,
        working_dir: options.working_dir.clone(),
        user: image_user(&member.rendered, image).map(str::to_owned),
        writable_root: options.writable_root,
        init: options.init,
        ulimits: options.ulimits.clone(),
        host_mounts: Vec::new(),
    };
    let argv = match options.idle {
        true => vec![protocol::IDLE.to_owned()],
        false => command_line(options.entrypoint.as_deref(), &wanted.command, image),
    };
    if argv.is_empty() {
        return Err("the image has no default command; set `command`".to_owned());
    }
    if setup.launcher || options.entrypoint.is_some() {
        // Docker adds nothing from the image to a container that has its own entrypoint.
        let mut argv = if setup.launcher { launcher::wrap(&argv) } else { argv };
        wanted.command = argv.split_off(1);
        wanted.deviations.entrypoint = Some(argv);
    }
    if setup.launcher {
        let files = [(&sources.launcher, launcher::PATH), (&sources.variables, protocol::ENV_FILE)];
        let bind = |(source, target): (&PathBuf, &str)| Bind {
            source: source.clone(),
            target: target.to_owned(),
            read_only: true,
        };
        wanted.mounts.extend(files.map(bind));
    }
    if options.writable_root {
        wanted.tmpfs.retain(|path, _| member.rendered.tmpfs.iter().any(|tmpfs| tmpfs.path == *path));
    }
    wanted.tmpfs.retain(|path, _| options.host_mounts.iter().all(|mount| mount.path != *path));
    for shared in &options.shared_volumes {
        wanted.tmpfs.remove(&shared.path);
        wanted.mounts.push(Bind {
            source: data_dir(&sources.of(shared.owner), shared.volume.as_str()),
            target: shared.path.clone(),
            read_only: shared.read_only,
        });
    }
    Ok(())
}

impl Sources {
    fn of(&self, member: MemberId) -> PathBuf {
        self.members.join(member.to_string())
    }
}

/// The program and its arguments, by Docker's rules: a command replaces the image's, and an entrypoint clears it.
#[must_use]
pub fn command_line(entrypoint: Option<&[String]>, command: &[String], image: &ImageConfig) -> Vec<String> {
    let entrypoint = entrypoint.map(|words| if words == [""] { &[] } else { words });
    let inherits = command.is_empty() && entrypoint.is_none_or(<[String]>::is_empty);
    [entrypoint.unwrap_or(&image.entrypoint), if inherits { &image.command } else { command }].concat()
}

#[cfg(test)]
mod tests {
    use muster_model::plan::{SharedVolume, TmpfsSpec};

    use super::*;
    use crate::container::profile::{self, Places};
    use crate::fixtures;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn image() -> ImageConfig {
        ImageConfig { user: "node".to_owned(), entrypoint: words("tini --"), command: words("serve") }
    }

    /// The default container, and the one with the options.
    fn containers(member: &MemberPlan) -> (NewContainer, NewContainer) {
        let places = Places { files: "/files/1".into(), data: "/members/1".into() };
        let default = profile::container(&fixtures::plan(1, Vec::new()), member, &places, false);
        let sources = Sources {
            launcher: "/launcher".into(),
            variables: "/files/1/env".into(),
            members: "/members".into(),
        };
        let mut wanted = default.clone();
        apply(&mut wanted, member, &image(), member.rendered.user, &sources).unwrap();
        (default, wanted)
    }

    #[test]
    fn default_options_change_nothing() {
        let (default, wanted) = containers(&fixtures::member(1));
        assert_eq!(wanted, default);
    }

    #[test]
    fn the_command_line_follows_dockers_rules() {
        for (entrypoint, command, expected) in [
            (None, "", "tini -- serve"),
            (None, "work", "tini -- work"),
            (Some(words("/cron.sh")), "", "/cron.sh"),
            (Some(words("sh -c")), "date", "sh -c date"),
            (Some(Vec::new()), "", "serve"),
            (Some(vec![String::new()]), "work", "work"),
        ] {
            assert_eq!(command_line(entrypoint.as_deref(), &words(command), &image()), words(expected));
        }
    }

    #[test]
    fn an_idle_container_runs_nothing_of_its_image() {
        let mut member = fixtures::member(1);
        member.rendered.options.idle = true;
        let (_, wanted) = containers(&member);
        assert_eq!(wanted.deviations.entrypoint, Some(words(launcher::PATH)));
        assert_eq!(wanted.command, [protocol::IDLE]);
    }

    #[test]
    fn a_writable_root_keeps_only_the_requested_tmpfs() {
        let mut member = fixtures::member(1);
        member.rendered.options.writable_root = true;
        member.rendered.tmpfs = vec![TmpfsSpec { path: "/tmp".to_owned(), bytes: 7 }];
        assert_eq!(containers(&member).1.tmpfs, [("/tmp".to_owned(), 7)].into());
    }

    #[test]
    fn a_shared_volume_replaces_a_tmpfs_and_is_recorded_in_the_labels() {
        let mut member = fixtures::member(1);
        let (owner, volume) = (MemberId(9), fixtures::name("html"));
        member.rendered.options.shared_volumes =
            vec![SharedVolume { owner, volume, path: "/tmp".to_owned(), read_only: true }];
        let (_, wanted) = containers(&member);
        let bind = Bind { source: "/members/9/html/data".into(), target: "/tmp".to_owned(), read_only: true };
        assert!(wanted.mounts.contains(&bind) && !wanted.tmpfs.contains_key("/tmp"));
        assert_eq!(Setup::of(|key| wanted.labels.get(key)).lenders, [owner].into());
    }

    #[test]
    fn only_listed_capabilities_are_allowed() {
        assert_eq!(check_capabilities(&ALLOWED_CAPABILITIES.map(str::to_owned)), Ok(()));
        for capability in ["SYS_ADMIN", "ALL", "CAP_SYS_ADMIN", "net_raw"] {
            assert!(check_capabilities(&words(capability)).is_err(), "{capability}");
        }
    }
}
