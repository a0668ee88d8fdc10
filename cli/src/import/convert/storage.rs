//! Mounts: volumes, bind mounts, tmpfs, and Compose's secrets and configs.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use muster_model::spec::SECRET_LEN_MAX;

use super::catalog::Known;
use super::{Context, names, values};
use crate::import::compose::input;
use crate::import::compose::node::Node;
use crate::import::compose::syntax::{self, Mount, MountKind};
use crate::import::marks;
use crate::import::model::{App, File, SecretFile, Text, Volume};
use crate::import::report::Origin;

/// The largest file that is copied into the spec, and the limit for all of them.
const FILE_LEN_MAX: usize = 64 * 1024;
const EMBEDDED_MAX: usize = 160 * 1024;
/// The most entries of a directory that is copied into the spec.
const DIRECTORY_MAX: usize = 32;
/// Parts of the host that a container can only want for themselves.
const SYSTEM_PATHS: [&str; 10] = [
    "/proc",
    "/sys",
    "/dev",
    "/run",
    "/var/run",
    "/lib",
    "/usr",
    "/var/lib/docker",
    "/etc/passwd",
    "/etc/group",
];

pub fn read(cx: &mut Context<'_>, service: &Node, known: &Known, app: &mut App) {
    let mut sources = Vec::new();
    for node in service.open_items("volumes") {
        let mount = syntax::mount(node);
        let is_source = is_source_code(service, node, &mount);
        if is_source
            || mount.source.is_empty()
                && sources.iter().any(|source: &String| is_below(&mount.target, source))
        {
            cx.report.left_out(
                &node.consume().origin,
                "a mount for development; the image must contain these files",
            );
            sources.push(mount.target);
        } else {
            add(cx, node, &mount, app);
        }
    }
    for node in service.take_items("volumes_from") {
        let text = node.text();
        let (name, mode) = text.split_once(':').unwrap_or((&text, "rw"));
        let Some(other) = cx.project.definition("services", name) else {
            cx.report.todo(&node.origin, "only volumes of this project's services can be shared");
            continue;
        };
        for entry in other.peek_items("volumes") {
            // A copy, so that the other service still accounts for its own entry.
            let mount = syntax::mount(&entry.clone());
            if !app.mounts(&mount.target) {
                add(cx, entry, &Mount { read_only: mount.read_only || mode == "ro", ..mount }, app);
            }
        }
    }
    for node in service.take_items("tmpfs") {
        let text = node.text();
        let (path, options) = text.split_once(':').unwrap_or((&text, ""));
        let size = options.split(',').find_map(|option| syntax::size(option.strip_prefix("size=")?));
        if options.split(',').any(|option| {
            !["", "rw", "nosuid", "nodev", "noexec"].contains(&option) && !option.starts_with("size=")
        }) {
            cx.report.changed(&node.origin, "of its options, only the size is carried over");
        }
        tmpfs(cx, &node.origin, syntax::container_path(path), size, app);
    }
    for node in service.open_items("secrets") {
        let file = secret_file(cx, node);
        if is_free(cx, &node.origin, &file.target, app) {
            app.secrets.push(file);
        }
    }
    service.open_items("configs").iter().for_each(|node| config(cx, node, app));
    if let Some(path) = known.volume.filter(|path| {
        app.replicas == 1
            && !app.volumes.iter().any(|volume| is_below(&volume.path, path) || is_below(path, &volume.path))
    }) {
        let origin = &service.peek("image").unwrap_or(service).origin;
        if !app.mounts(path) {
            cx.report.changed(origin, format!("the image keeps its data in {path}, which gets a volume"));
            volume(app, origin, format!("{}:{path}", app.name), path, &syntax::short_mount(path));
        }
    }
}

fn is_below(path: &str, directory: &str) -> bool {
    Path::new(path).starts_with(directory)
}

/// Whether a bind mount covers the image's files with those from which it is built.
fn is_source_code(service: &Node, node: &Node, mount: &Mount) -> bool {
    let Some(build) =
        service.peek("build").filter(|_| mount.kind == MountKind::Bind && !marks::has_marks(&mount.source))
    else {
        return false;
    };
    let (context, source) = (build.path(&build.peek_text("context")), node.path(&mount.source));
    source == context || source == build.path(&format!("{}/src", build.peek_text("context")))
}

/// Whether Muster can mount something at this path.
fn is_free(cx: &mut Context<'_>, origin: &Origin, path: &str, app: &App) -> bool {
    let is_plain = path.chars().all(|c| c.is_ascii_alphanumeric() || "._-/+@".contains(c))
        && (2..=255).contains(&path.len());
    let problem = if ["/proc", "/sys", "/dev", "/muster"].iter().any(|reserved| is_below(path, reserved)) {
        "Muster reserves this path in the container"
    } else if !is_plain {
        "a path in the container can have only letters, digits and ._-/+@"
    } else if app.mounts(path) {
        "something else is mounted at this path"
    } else {
        return true;
    };
    cx.report.todo(origin, format!("not mounted: {problem}"));
    false
}

fn add(cx: &mut Context<'_>, node: &Node, mount: &Mount, app: &mut App) {
    let origin = &node.origin;
    match mount.kind {
        MountKind::Other => cx.report.todo(&node.consume().origin, "this type of mount is not supported"),
        MountKind::Tmpfs => {
            let size = values::size(cx, node.open("tmpfs").and_then(|options| options.take("size")));
            tmpfs(cx, origin, mount.target.clone(), size, app);
        }
        MountKind::Bind => bind(cx, node, mount, app),
        MountKind::Volume if !is_free(cx, origin, &mount.target, app) => {}
        MountKind::Volume if mount.source.is_empty() => {
            volume(app, origin, format!("{}:{}", origin.service, mount.target), &mount.target, mount);
        }
        MountKind::Volume => {
            volume(app, origin, marks::plain(&mount.source), &marks::plain(&mount.source), mount);
        }
    }
}

fn tmpfs(cx: &mut Context<'_>, origin: &Origin, path: String, size: Option<u64>, app: &mut App) {
    if is_free(cx, origin, &path, app) {
        app.tmpfs.push((path, size.map(|bytes| bytes.clamp(1, 1 << 36).next_multiple_of(1 << 20))));
    }
}

/// Adds a volume that is named after the last component of `hint`.
fn volume(app: &mut App, origin: &Origin, identity: String, hint: &str, mount: &Mount) {
    let name = names::valid(hint.trim_end_matches('/').rsplit('/').next().unwrap_or_default(), "data");
    let (path, read_only, seeded) = (mount.target.clone(), mount.read_only, !mount.nocopy);
    app.volumes.push(Volume { identity, name, path, read_only, seeded, from: None, origin: origin.clone() });
}

fn bind(cx: &mut Context<'_>, node: &Node, mount: &Mount, app: &mut App) {
    let (origin, written) = (&node.origin, marks::plain(&mount.source));
    if written.ends_with(".sock") {
        return cx.report.todo(origin, "a container gets no socket of the host; what needs it will not work");
    }
    if ["/etc/localtime", "/etc/timezone"].contains(&written.as_str()) {
        return cx.report.left_out(origin, "files of the host are not mounted; set the variable TZ instead");
    }
    let is_complete = !marks::has_marks(&mount.source);
    let is_system = ["/", "/etc", "/var/log"].contains(&written.as_str())
        || SYSTEM_PATHS.iter().any(|path| is_below(&written, path));
    let path = node.path(&written);
    let project = origin.source.directory.join(".").canonicalize().unwrap_or_default();
    // An absolute path belongs to the server, which this machine need not be.
    let is_local =
        is_complete && !written.starts_with('~') && (!written.starts_with('/') || path.starts_with(project));
    if is_complete && is_system && !is_local {
        return cx
            .report
            .todo(origin, "a container cannot see the host's files; what needs them will not work");
    }
    if !is_free(cx, origin, &mount.target, app) {
        return;
    }
    let is_directory = is_local && path.is_dir();
    let name = Path::new(&mount.target).file_name().unwrap_or_default().to_string_lossy();
    let looks_like_file = name.trim_start_matches('.').contains('.') && !name.ends_with(".d")
        || name.ends_with("file")
        || name == ".env";
    if is_local && path.exists() && !is_directory {
        if let Err(why) = embed(cx, origin, &[(path.clone(), mount.target.clone())], app) {
            return cx.report.todo(origin, format!("not mounted: {why}; put it into the image"));
        }
        if !mount.read_only {
            cx.report.changed(origin, "copied into the spec; the app cannot write to it");
        }
    } else if !is_directory && looks_like_file {
        let why = if is_local { "does not exist" } else { "is outside the project" };
        cx.report.todo(origin, format!("not mounted: the file {why}; add its content under `files`"));
    } else {
        directory(cx, origin, is_directory.then_some(&path), mount, app);
    }
}

/// A small directory of configuration becomes files; any other a volume.
fn directory(cx: &mut Context<'_>, origin: &Origin, local: Option<&PathBuf>, mount: &Mount, app: &mut App) {
    let target = &mount.target;
    let is_input = mount.read_only
        || is_below(target, "/etc")
        || target.ends_with(".d")
        || target.starts_with("/usr/share/nginx");
    let content = local.map(|path| (path, files_below(path)));
    if let Some((path, Some(files))) = content.as_ref().filter(|_| is_input) {
        let inside = |file: &PathBuf| {
            Some((file.clone(), format!("{target}/{}", file.strip_prefix(path).ok()?.to_str()?)))
        };
        let files: Vec<_> = files.iter().filter_map(inside).collect();
        if !files.is_empty() && embed(cx, origin, &files, app).is_ok() {
            return cx.report.changed(
                origin,
                "its files are copied into the spec; they are read-only and do not hide the image's",
            );
        }
    }
    if local.is_none() && is_input {
        cx.report.todo(
            origin,
            "the directory was not found in the project, so it becomes a volume; add its files under `files`",
        );
    }
    let has_content = content.is_some_and(|(_, files)| files.is_none_or(|files| !files.is_empty()));
    match has_content {
        true => cx.report.todo(origin, "the directory becomes a volume, without its content; copy that in with `muster exec -i`, or put it into the image"),
        false => cx.report.changed(origin, "the directory becomes a volume; files on the host are not copied or visible"),
    }
    let identity = Node::new(Default::default(), origin.clone()).path(&mount.source).display().to_string();
    let hint = if marks::has_marks(&mount.source) || mount.source.ends_with(['.', '/']) {
        target
    } else {
        &mount.source
    };
    volume(app, origin, format!("bind:{identity}"), hint, mount);
}

/// The files of a directory, unless it has too many entries or cannot be listed. Links to directories are not followed.
pub fn files_below(directory: &Path) -> Option<Vec<PathBuf>> {
    let (mut files, mut pending, mut count) = (Vec::new(), vec![directory.to_owned()], 0);
    while let Some(directory) = pending.pop() {
        for entry in directory.read_dir().ok()? {
            let entry = entry.ok()?;
            count += 1;
            if count > DIRECTORY_MAX {
                return None;
            }
            match entry.file_type().ok()?.is_dir() {
                true => pending.push(entry.path()),
                false if entry.file_name().to_string_lossy().starts_with(".git") => {}
                false => files.push(entry.path()),
            }
        }
    }
    files.sort();
    Some(files)
}

/// Copies all of the files into the spec, or none. Each comes with its path in the container.
fn embed(
    cx: &mut Context<'_>,
    origin: &Origin,
    files: &[(PathBuf, String)],
    app: &mut App,
) -> Result<(), String> {
    let read = |path: &PathBuf| {
        input::read_exact(path, FILE_LEN_MAX).map_err(|why| format!("{} {why}", path.display()))
    };
    let contents = files.iter().map(|(path, _)| read(path)).collect::<Result<Vec<_>, _>>()?;
    let total = cx.embedded + contents.iter().map(String::len).sum::<usize>();
    if total > EMBEDDED_MAX {
        return Err(format!("the spec has room for {} KiB of files", EMBEDDED_MAX / 1024));
    }
    cx.embedded = total;
    for ((path, target), content) in files.iter().zip(contents) {
        let is_executable = path.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o100 != 0);
        add_file(cx, Text::new(target, content, origin), is_executable.then_some(0o555), app);
    }
    Ok(())
}

/// Keys and password files are secret as a whole.
fn add_file(cx: &mut Context<'_>, text: Text, mode: Option<u32>, app: &mut App) {
    if !is_free(cx, &text.origin, &text.name, app) {
        return;
    }
    let name = text.name.rsplit('/').next().unwrap_or_default();
    let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem);
    let is_secret = text.value.contains("PRIVATE KEY")
        || [name, stem].into_iter().any(super::vocabulary::is_secret)
        || text.name.contains("/secrets/");
    if is_secret {
        let (source, value) =
            (name.to_owned(), Some(text.value).filter(|value| value.len() <= SECRET_LEN_MAX));
        app.secrets.push(SecretFile { source, target: text.name, mode, value, origin: text.origin });
    } else {
        app.files.push(File { text, mode });
    }
}

/// The name, path and mode of an entry of `secrets` or `configs`.
fn reference(node: &Node, directory: &str) -> (String, String, Option<u32>) {
    let source = if node.raw().is_some() {
        node.consume().text()
    } else {
        node.take("source").map(Node::text).unwrap_or_default()
    };
    let target = node.take("target").map_or_else(|| source.clone(), Node::text);
    let target = if target.starts_with('/') { target } else { format!("{directory}/{target}") };
    let mode = node.peek("mode").and_then(|mode| {
        let digits = mode.text();
        let bits = if digits.starts_with('0') {
            u32::from_str_radix(digits.trim_start_matches("0o"), 8)
        } else {
            digits.parse()
        };
        let bits = bits.ok().filter(|bits| *bits <= 0o777)?;
        mode.consume();
        Some(bits)
    });
    (source, syntax::container_path(&target), mode)
}

/// The content of a top-level secret or config.
fn content(cx: &mut Context<'_>, section: &str, name: &str, origin: &Origin, limit: usize) -> Option<String> {
    let Some(definition) = cx.project.definition(section, name).map(Node::consume) else {
        cx.report.fail(
            origin,
            format!("`{name}` is not defined"),
            format!("define it under the top-level key `{section}`"),
        );
        return None;
    };
    if let Some(file) = definition.peek("file") {
        return input::read_exact(&file.path(&file.text()), limit).ok();
    }
    let variable =
        definition.peek("environment").and_then(|name| cx.project.variables.get(&name.text()).cloned());
    variable
        .or_else(|| definition.peek("content")?.raw().map(str::to_owned))
        .filter(|text| text.len() <= limit)
}

pub fn secret_file(cx: &mut Context<'_>, node: &Node) -> SecretFile {
    let (source, target, mode) = reference(node, "/run/secrets");
    let value = content(cx, "secrets", &source, &node.origin, SECRET_LEN_MAX);
    SecretFile { source, target, mode, value, origin: node.origin.clone() }
}

fn config(cx: &mut Context<'_>, node: &Node, app: &mut App) {
    let (source, target, mode) = reference(node, "");
    match content(cx, "configs", &source, &node.origin, FILE_LEN_MAX) {
        Some(text) => add_file(cx, Text::new(target, text, &node.origin), mode, app),
        None => cx.report.todo(
            &node.origin,
            "not mounted: it is external, missing, binary or over 64 KiB; add it under `files`",
        ),
    }
}

/// Gives each volume to the first service that mounts it. The apps are in start order, so the owner starts first.
pub fn share(cx: &mut Context<'_>, apps: &mut [App]) {
    let mut owners = BTreeMap::<String, (String, String)>::new();
    let mut shared = Vec::new();
    for app in apps.iter_mut() {
        for mut volume in std::mem::take(&mut app.volumes) {
            if app.volumes.iter().any(|known| known.identity == volume.identity) {
                cx.report.todo(
                    &volume.origin,
                    "a volume can be mounted only once in a container; this path gets a volume of its own",
                );
                volume.identity = format!("{}:{}", app.name, volume.path);
            }
            match owners.get(&volume.identity) {
                Some((owner, name)) => {
                    (volume.from, volume.name) = (Some(owner.clone()), name.clone());
                    shared.extend([owner.clone(), app.name.clone()]);
                    cx.report
                        .changed(&volume.origin, format!("shared with `{owner}`, so both run on one host"));
                }
                None => {
                    volume.name =
                        names::unique(&volume.name, |name| owners.values().any(|(_, known)| known == name));
                    owners.insert(volume.identity.clone(), (app.name.clone(), volume.name.clone()));
                    if std::mem::take(&mut volume.read_only) {
                        cx.report.changed(&volume.origin, "writable, since this service owns the volume");
                    }
                }
            }
            app.volumes.push(volume);
        }
    }
    for app in apps.iter_mut().filter(|app| app.replicas > 1 && !app.volumes.is_empty()) {
        if shared.contains(&app.name) {
            app.replicas = 1;
            cx.report.changed(&app.origin, "runs one replica, since it shares a volume");
        } else {
            cx.report.todo(
                &app.origin,
                "each replica gets volumes of its own; use one replica if they must see the same files",
            );
        }
    }
}
