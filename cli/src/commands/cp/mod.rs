//! `muster cp`: copies files with the member's own `tar`. Docker's archive API cannot reach a tmpfs such as `/tmp`.

pub(super) mod extract;

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use muster_model::ids::Slot;
use muster_proto::control::{ExecBegin, ExecInput};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use super::exec;
use crate::app::App;
use crate::args::{CpArgs, Location};
use crate::client::Client;
use crate::exit::{Exit, Failure};
use crate::output::visible;

/// Bytes in one message.
const CHUNK: usize = 64 << 10;
/// Bytes of `tar`'s error output that are shown.
const ERRORS_MAX: usize = 1 << 10;

pub async fn run(app: &App, args: CpArgs) -> Result<Exit> {
    let (target, remote, local, is_upload) = match (args.source, args.destination) {
        (Location::Member(target, remote), Location::Local(local)) => (target, remote, local, false),
        (Location::Local(local), Location::Member(target, remote)) => (target, remote, local, true),
        _ => {
            return Err(
                Failure::new(Exit::Usage, "exactly one path must be in a member, such as web:/data").into()
            );
        }
    };
    let client = app.client()?;
    let member = Member { slot: exec::select(app, &client, &target).await?, client };
    let there = format!("{}:{remote}", member.slot);
    let (copied, from, to) = match is_upload {
        true => (member.upload(app, &local, &remote).await, &local, &there),
        false => (member.download(app, &remote, &local).await, &there, &local),
    };
    copied.with_context(|| format!("cannot copy {from} to {to}"))?;
    if app.console.is_json() && to != "-" {
        app.console.json(&json!({ "source": from, "destination": to }))?;
    } else {
        app.console.note(format!("Copied {from} to {to}."));
    }
    Ok(Exit::Ok)
}

/// The directory and the last name of a path. The name is empty if the path stands for a directory's contents.
fn split(path: &str) -> (&str, &str) {
    let trimmed = path.trim_end_matches('/');
    match trimmed.split_at(trimmed.rfind('/').map_or(0, |slash| slash + 1)) {
        (_, "" | "." | "..") => (path, ""),
        parts => parts,
    }
}

/// Whether a path is written so that only a directory can match it.
fn names_directory(path: &str) -> bool {
    path.ends_with('/') || split(path).1.is_empty()
}

/// Writes the standard input of `tar`, on a thread that may block.
type Feed = Box<dyn FnOnce(&mpsc::Sender<ExecInput>) -> Result<()> + Send>;

struct Member {
    client: Client,
    slot: Slot,
}

impl Member {
    /// Runs `tar`, and returns its error output if it fails.
    async fn tar(
        &self,
        arguments: &[&str],
        feed: Option<Feed>,
        mut output: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<Option<Failure>> {
        let argv = ["tar"].iter().chain(arguments).map(|word| (*word).to_owned()).collect();
        let begin =
            ExecBegin { slot: self.slot.to_string(), argv, input: feed.is_some(), ..ExecBegin::default() };
        let (said, to) = exec::start(&self.client, &begin).await?;
        let (input, mut errors) = (to.clone(), Vec::new());
        let feeding = async { spawn_blocking(move || feed.map_or(Ok(()), |feed| feed(&input))).await? };
        let receiving = exec::receive(said, |data, more| {
            errors.extend(more.iter().take(ERRORS_MAX - errors.len()));
            output(data)
        });
        let code = tokio::select! {
            code = receiving => code?,
            Err(error) = feeding => return Err(error),
        };
        drop(to);
        // The codes with which Docker and the launcher report that a program did not start.
        if (126..=128).contains(&code) {
            let failure = Failure::new(Exit::Error, format!("the image of {} has no `tar`", self.slot));
            let hint = "add it to the image, or pipe a single file through `muster exec`";
            return Err(failure.code("cp-tar-missing").hint(hint).into());
        }
        let message = format!("exit code {code}: {}", visible(String::from_utf8_lossy(&errors).trim()));
        Ok((code != 0).then(|| Failure::new(Exit::Error, message)))
    }

    async fn exists(&self, path: &str) -> Result<bool> {
        Ok(self.tar(&["-cf", "/dev/null", "--no-recursion", path], None, |_| Ok(())).await?.is_none())
    }

    async fn download(&self, app: &App, source: &str, destination: &str) -> Result<()> {
        // This also finds a missing `tar`, which Docker would report in place of the archive.
        if !self.exists(source).await? {
            let failure =
                Failure::new(Exit::Error, "the path does not exist, or the member's user cannot read it");
            return Err(failure.code("not-found").into());
        }
        let (directory, name) = split(source);
        // With a slash, a link to a directory is followed.
        let entry = format!("./{name}{}", if source.ends_with('/') { "/." } else { "" });
        let arguments = ["-cf", "-", "-C", directory, &entry];
        let unreadable = |failure: Failure| Err(failure.code("cp-read-failed").into());
        if destination == "-" {
            return self
                .tar(&arguments, None, |data| app.console.raw(data))
                .await?
                .map_or(Ok(()), unreadable);
        }
        let (reader, mut writer) = io::pipe()?;
        let (name, destination) = (name.to_owned(), destination.to_owned());
        let extraction = spawn_blocking(move || extract::extract(reader, &name, &destination));
        let sent = self.tar(&arguments, None, move |data| Ok(writer.write_all(data)?)).await;
        match (sent, extraction.await?) {
            (Ok(Some(failure)), _) => unreadable(failure),
            (Err(error), _) if !crate::exit::is_closed_pipe(&error) => Err(error),
            (_, extracted) => extracted,
        }
    }

    async fn upload(&self, app: &App, source: &str, destination: &str) -> Result<()> {
        let (directory, feed): (&str, Feed) = if source == "-" {
            let console = app.console.clone();
            let feed: Feed = Box::new(move |to| {
                exec::read_input(&console, to);
                Ok(())
            });
            (destination, feed)
        } else {
            let (directory, name) = self.placement(source, destination).await?;
            let (source, name) = (PathBuf::from(source), name.to_owned());
            // If `tar` has stopped reading, its own error is the one to report.
            let feed: Feed = Box::new(move |to| {
                pack(&source, &name, to).or_else(|error| if to.is_closed() { Ok(()) } else { Err(error) })
            });
            (directory, feed)
        };
        let hint = "the directory must exist, and the member's user must be able to write to it; with a read-only root file \
                    system, copy to /tmp or to a volume";
        let failure = self.tar(&["-xof", "-", "-C", directory], Some(feed), |_| Ok(())).await?;
        failure.map_or(Ok(()), |failure| Err(failure.code("cp-write-failed").hint(hint).into()))
    }

    /// The member's directory that receives a local path, and its name there.
    async fn placement<'a>(&self, source: &'a str, destination: &'a str) -> Result<(&'a str, &'a str)> {
        let kind = std::fs::symlink_metadata(source)?.file_type();
        ensure!(
            kind.is_dir() || kind.is_file() || kind.is_symlink(),
            "the source is not a file, directory or link"
        );
        if self.exists(&format!("{destination}/.")).await? {
            return Ok((destination, split(source).1));
        }
        match kind.is_dir() {
            true if self.exists(destination.trim_end_matches('/')).await? => {
                bail!("a directory cannot replace a file")
            }
            false if names_directory(destination) => bail!("the destination directory does not exist"),
            _ => Ok(split(destination)),
        }
    }
}

/// Sends `source` as an archive in which it has this name.
fn pack(source: &Path, name: &str, to: &mpsc::Sender<ExecInput>) -> Result<()> {
    let mut archive = tar::Builder::new(BufWriter::with_capacity(CHUNK, Input(to)));
    archive.follow_symlinks(false);
    // BusyBox cannot read sparse entries.
    archive.sparse(false);
    match source.symlink_metadata()?.is_dir() {
        true => archive.append_dir_all(name, source)?,
        false => archive.append_path_with_name(source, name)?,
    }
    archive.into_inner()?.flush()?;
    Ok(to.blocking_send(ExecInput { end: true, ..ExecInput::default() })?)
}

struct Input<'a>(&'a mpsc::Sender<ExecInput>);

impl Write for Input<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let data = &data[..data.len().min(CHUNK)];
        let message = ExecInput { data: data.to_vec().into(), ..ExecInput::default() };
        self.0.blocking_send(message).map(|()| data.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
