//! Turns a process in fresh namespaces into a booted host: its mounts, its name, its units. Runs only as pid 1 of a host.

use std::ffi::CString;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use anyhow::{Context, Result, bail, ensure};
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_bind, mount_bind_recursive, mount_move, unmount};

use crate::config::Config;
use crate::control::{INSIDE_SOCKET, listen};
use crate::disk::{BOUND, Disk, HOMES, LAYERED};
use crate::flavor::Flavor;
use crate::host::{HOST_MARK, stat_of};
use crate::ssh::create_accounts;
use crate::supervisor::Supervisor;
use crate::unit_files;

/// Where Muster's units expect the binaries.
const PROGRAMS: &str = "/usr/local/lib/muster";
/// The mount point of the machine's binaries. `PROGRAMS` links into it, so that hosts see a new build immediately.
const PROGRAMS_OF_MACHINE: &str = "/usr/local/lib/muster-machine";
const CACHE_OF_MACHINE: &str = "/usr/local/lib/muster-cache";
/// Linked even before they are built.
const KNOWN_PROGRAMS: [&str; 3] = ["muster", "muster-agent", "muster-coordinator"];
const WIREGUARD_PROGRAM: &str = "gotatun";
const ENGINE_UNIT: &str = include_str!("docker.service");
const SSH_UNIT: &str = include_str!("ssh.service");
const SYSTEMD_TOOLS: [&str; 2] = ["/usr/local/bin/systemctl", "/usr/local/bin/systemd-run"];

/// Boots host `name` and supervises it; returns only with an error, and then the host is off.
pub fn init(config: &Config, name: &str) -> Result<()> {
    ensure!(std::process::id() == 1, "init runs only as the first process of a host; use `testbed start`");
    let disk = Disk::new(config, name);
    // Must precede the mounts: /proc is still the machine's, so it shows the machine-wide PID.
    let pid = fs::read_link("/proc/self").context("reading our own number")?;
    let pid: i32 = pid.to_string_lossy().parse().context("reading our own number")?;
    let start_time = stat_of(pid).context("reading our own birth")?.start_time;
    // Written atomically, because the starting process may read it at any time.
    let draft = disk.dir.join("init.pid.new");
    fs::write(&draft, format!("{pid} {start_time}\n"))?;
    fs::rename(&draft, disk.pid_file())?;
    link_into_host(&disk, pid)?;
    let flavor = disk.flavor()?;
    let shipped = if flavor.empty { Vec::new() } else { read_units(&config.unit_dir)? };
    mount_all(config, &disk, flavor).context("mounting")?;
    rustix::system::sethostname(name.as_bytes()).context("setting the hostname")?;
    unit_files::install("docker", ENGINE_UNIT)?;
    for (name, text) in &shipped {
        unit_files::install(name, text)?;
    }
    if flavor.empty && !unit_files::file_of("ssh").exists() {
        // First boot: Muster may be installed on the machine, whose /usr/local shows through.
        crate::disk::remove_tree(Path::new(PROGRAMS))?;
        create_accounts()?;
        unit_files::install("ssh", SSH_UNIT)?;
    }
    let (sender, requests) = mpsc::channel();
    // Its presence tells installers that systemd runs.
    fs::create_dir_all("/run/systemd/system")?;
    listen(Path::new(INSIDE_SOCKET), sender.clone())?;
    fs::set_permissions(INSIDE_SOCKET, Permissions::from_mode(0o666))?;
    listen(&disk.control_socket(), sender)?;
    Supervisor::new(disk, (HOST_MARK.to_owned(), format!("{}/{name}", config.prefix)), requests).run()
}

/// Creates links into the host, at paths on the machine that are stable across reboots.
fn link_into_host(disk: &Disk, pid: i32) -> Result<()> {
    for (link, inside) in [(disk.docker_socket(), "root/run/docker.sock"), (disk.dir.join("root"), "root")] {
        // From an earlier boot.
        let _ = fs::remove_file(&link);
        symlink(format!("/proc/{pid}/{inside}"), &link)?;
    }
    Ok(())
}

/// Names and texts.
fn read_units(dir: &Path) -> Result<Vec<(String, String)>> {
    let read = |name: String| {
        let path = dir.join(format!("{name}.service"));
        Ok((name, fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?))
    };
    unit_files::names_in(dir)?.into_iter().map(read).collect()
}

fn mount_all(config: &Config, disk: &Disk, flavor: Flavor) -> Result<()> {
    let own_binary = std::env::current_exe().context("finding the running binary")?;
    detach_inherited_mounts()?;
    fresh_tmpfs("/run", 0o755)?;
    mount_kernel_filesystems()?;
    for (target, name) in LAYERED {
        layer(target, &disk.dir.join(name))?;
    }
    for (target, name) in BOUND {
        fs::create_dir_all(target)?;
        mount_bind(disk.dir.join(name), target).with_context(|| format!("binding {target}"))?;
    }
    crate::own_disks::mount(disk)?;
    // The machine's pending updates are not the host's, and apt must find nothing to install into the shared /usr.
    if Path::new("/var/lib/apt/lists").is_dir() {
        fresh_tmpfs("/var/lib/apt/lists", 0o755)?;
        fs::create_dir("/var/lib/apt/lists/partial")?;
        fresh_tmpfs("/etc/apt", 0o755)?;
    }
    offer_engine(config, flavor)?;
    // A mount and not a link, because users other than root may be unable to reach the build directory.
    for tool in SYSTEMD_TOOLS {
        let _ = fs::remove_file(tool);
        fs::write(tool, "")?;
        mount_bind(&own_binary, tool).with_context(|| format!("offering {tool}"))?;
    }
    if flavor.empty {
        for (target, name) in HOMES {
            mount_bind(disk.dir.join(name), target).with_context(|| format!("binding {target}"))?;
        }
        fresh_tmpfs("/tmp", 0o1777)?;
    } else {
        offer_programs(config)?;
    }
    fs::create_dir_all("/run/lock")?;
    fs::set_permissions("/run/lock", Permissions::from_mode(0o1777))?;
    if !Path::new("/var/run").is_symlink() {
        mount_bind("/run", "/var/run")?;
    }
    fresh_tmpfs("/dev/shm", 0o1777)
}

/// Unmounts what this namespace inherited from the machine's Docker and from other testbeds. Those mounts would otherwise
/// stay busy after their owners remove them.
fn detach_inherited_mounts() -> Result<()> {
    let table = fs::read_to_string("/proc/self/mountinfo").context("reading the mount table")?;
    let mounts: Vec<(&str, &str)> = table.lines().filter_map(point_and_kind).collect();
    for (point, kind) in mounts.into_iter().rev() {
        let below = ["/run/", "/var/run/", "/var/lib/docker/"].iter().any(|dir| point.starts_with(dir));
        if below || (matches!(kind, "overlay" | "nsfs") && point != "/") {
            // It may have been detached with its parent.
            let _ = unmount(point, UnmountFlags::DETACH);
        }
    }
    Ok(())
}

fn point_and_kind(line: &str) -> Option<(&str, &str)> {
    let (place, kind) = line.split_once(" - ")?;
    Some((place.split(' ').nth(4)?, kind.split(' ').next()?))
}

/// Mounts /proc and a new sysfs, which shows the host's own interfaces. Carries over the mounts that this would hide.
fn mount_kernel_filesystems() -> Result<()> {
    let none = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    mount("proc", "/proc", "proc", none, None::<&std::ffi::CStr>).context("proc")?;
    let carried: Vec<(&str, PathBuf)> = ["/sys/fs/cgroup", "/sys/kernel/security"]
        .into_iter()
        .filter(|path| fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some()))
        .enumerate()
        .map(|(number, path)| (path, PathBuf::from(format!("/run/carried-{number}"))))
        .collect();
    for (from, over) in &carried {
        fs::create_dir(over)?;
        mount_bind_recursive(*from, over).with_context(|| format!("carrying {from} over"))?;
    }
    mount("sysfs", "/sys", "sysfs", none, None::<&std::ffi::CStr>).context("sysfs")?;
    for (to, over) in &carried {
        mount_move(over, *to).with_context(|| format!("carrying {to} over"))?;
        fs::remove_dir(over)?;
    }
    Ok(())
}

fn layer(target: &str, own: &Path) -> Result<()> {
    let (upper, work) = (own.join("upper"), own.join("work"));
    let options = format!("lowerdir={target},upperdir={},workdir={}", upper.display(), work.display());
    let options = CString::new(options).context("a path with a zero byte")?;
    mount("overlay", target, "overlay", MountFlags::empty(), Some(options.as_c_str()))
        .with_context(|| format!("layering {target}"))
}

fn fresh_tmpfs(target: &str, mode: u32) -> Result<()> {
    let options = CString::new(format!("mode={mode:o}")).context("a path with a zero byte")?;
    mount("tmpfs", target, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, Some(options.as_c_str()))
        .with_context(|| format!("a tmpfs at {target}"))
}

/// Links the chosen Docker's binaries into /usr/local/bin, where they take precedence over the machine's.
fn offer_engine(config: &Config, flavor: Flavor) -> Result<()> {
    let Some(dir) = flavor.docker.binaries(&config.cache_dir) else { return Ok(()) };
    for entry in fs::read_dir(&dir).with_context(|| format!("reading {}", dir.display()))?.flatten() {
        let link = Path::new("/usr/local/bin").join(entry.file_name());
        // From an earlier boot, or the machine's own.
        let _ = fs::remove_file(&link);
        symlink(entry.path(), &link)?;
    }
    Ok(())
}

/// Links our programs, and the userspace WireGuard if the cache has it, to where the units expect them.
fn offer_programs(config: &Config) -> Result<()> {
    if !config.bin_dir.is_dir() {
        bail!("MUSTER_BIN_DIR={}: no such folder", config.bin_dir.display());
    }
    offer_folder(&config.bin_dir, PROGRAMS_OF_MACHINE)?;
    crate::disk::remove_tree(Path::new(PROGRAMS))?;
    fs::create_dir_all(PROGRAMS)?;
    let mut names: Vec<String> = KNOWN_PROGRAMS.map(str::to_owned).to_vec();
    for entry in fs::read_dir(&config.bin_dir)?.flatten() {
        let program = entry
            .path()
            .metadata()
            .is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o100 != 0);
        let name = entry.file_name().to_string_lossy().into_owned();
        if program && !names.contains(&name) {
            names.push(name);
        }
    }
    for name in &names {
        symlink(Path::new(PROGRAMS_OF_MACHINE).join(name), Path::new(PROGRAMS).join(name))?;
    }
    let cached = config.cache_dir.join("bin");
    if cached.join(WIREGUARD_PROGRAM).is_file() && !names.iter().any(|name| name == WIREGUARD_PROGRAM) {
        offer_folder(&cached, CACHE_OF_MACHINE)?;
        symlink(
            Path::new(CACHE_OF_MACHINE).join(WIREGUARD_PROGRAM),
            Path::new(PROGRAMS).join(WIREGUARD_PROGRAM),
        )?;
    }
    Ok(())
}

fn offer_folder(from: &Path, to: &str) -> Result<()> {
    fs::create_dir_all(to)?;
    mount_bind(from, to).with_context(|| format!("offering {}", from.display()))
}
