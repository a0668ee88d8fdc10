//! A container engine in memory, for tests: every call can be made to fail.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::Ipv4Addr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use muster_model::ids::{MemberId, Name, Revision, TaskId};
use muster_model::plan::StopSpec;
use muster_model::time::Timestamp;
use tokio::sync::mpsc;

use super::docker_logs::{LogEntry, LogRange};
use super::{
    Call, Change, ContainerRuntime, EngineError, Exited, ImageConfig, Input, NewContainer, Output, Program,
};
use crate::container::profile::{
    LABEL_FIRST, LABEL_HASH, LABEL_MEMBER, LABEL_RESTARTS, LABEL_REVISION, LABEL_SLOT,
};
use crate::container::status::{ContainerPhase, ContainerStatus, Setup};

#[derive(Default)]
pub struct Fake {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    containers: BTreeMap<String, (NewContainer, ContainerPhase)>,
    images: BTreeSet<String>,
    logs: BTreeMap<String, Vec<LogEntry>>,
    calls: Vec<String>,
    /// Fails the n-th changing call from now.
    fail_at: Option<usize>,
    frozen: bool,
    made: u64,
}

impl Fake {
    /// A runtime that has this image.
    #[must_use]
    pub fn with_image(image: &str) -> Self {
        let fake = Self::default();
        fake.state().images.insert(image.to_owned());
        fake
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets the `nth` changing call from now fail (0 = the next).
    pub fn fail_at(&self, nth: usize) {
        self.state().fail_at = Some(nth);
    }

    /// While frozen, the runtime responds to no call.
    pub fn freeze(&self, frozen: bool) {
        self.state().frozen = frozen;
    }

    /// `docker rm -f`.
    pub fn remove_by_force(&self, id: &str) {
        self.state().containers.remove(id);
        self.state().logs.remove(id);
    }

    /// Appends to the log that [`ContainerRuntime::log_entries`] returns.
    pub fn write_log(&self, id: &str, entry: LogEntry) {
        self.state().logs.entry(id.to_owned()).or_default().push(entry);
    }

    /// Makes the container's main process exit.
    ///
    /// # Panics
    /// There is no such container.
    pub fn exit(&self, id: &str, code: i64) {
        self.state().containers.get_mut(id).expect("a container of this id").1 =
            ContainerPhase::Stopped { code };
    }

    /// The state-changing calls so far.
    #[must_use]
    pub fn calls(&self) -> Vec<String> {
        self.state().calls.clone()
    }

    /// All containers by id.
    #[must_use]
    pub fn containers(&self) -> BTreeMap<String, (NewContainer, ContainerPhase)> {
        self.state().containers.clone()
    }

    fn changing<'a, T: Send + 'a>(
        &'a self,
        call: String,
        change: impl FnOnce(&mut State) -> Result<T, EngineError> + Send + 'a,
    ) -> Call<'a, T> {
        Box::pin(async move {
            let mut state = self.state();
            if state.frozen {
                return Err(EngineError::NotAnswering("frozen".to_owned()));
            }
            state.calls.push(call);
            match state.fail_at {
                Some(0) => {
                    state.fail_at = None;
                    return Err(EngineError::Refused("injected".to_owned()));
                }
                Some(more) => state.fail_at = Some(more - 1),
                None => {}
            }
            change(&mut state)
        })
    }

    fn reading<'a, T: Send + 'a>(&'a self, read: impl FnOnce(&State) -> T + Send + 'a) -> Call<'a, T> {
        Box::pin(async move {
            let state = self.state();
            if state.frozen { Err(EngineError::NotAnswering("frozen".to_owned())) } else { Ok(read(&state)) }
        })
    }
}

impl ContainerRuntime for Fake {
    fn version(&self) -> Call<'_, String> {
        self.reading(|_| "fake".to_owned())
    }

    fn list<'a>(&'a self, _: &'a str) -> Call<'a, Vec<ContainerStatus>> {
        self.reading(|state| state.containers.iter().map(|(id, (made, now))| seen(id, made, now)).collect())
    }

    fn images(&self) -> Call<'_, Vec<String>> {
        self.reading(|state| state.images.iter().cloned().collect())
    }

    fn image_config<'a>(&'a self, _: &'a str) -> Call<'a, ImageConfig> {
        self.reading(|_| ImageConfig { command: vec!["sh".to_owned()], ..ImageConfig::default() })
    }

    /// Its images have no files.
    fn archive<'a>(&'a self, _: &'a str, _: &'a str, _: &'a mut (dyn Write + Send)) -> Call<'a, bool> {
        self.reading(|_| false)
    }

    fn create<'a>(&'a self, container: &'a NewContainer) -> Call<'a, String> {
        self.changing(format!("create {}", container.name), |state| {
            if state.containers.values().any(|(other, _)| other.name == container.name) {
                return Err(EngineError::Refused("name is taken".to_owned()));
            }
            state.made += 1;
            let id = format!("c{}", state.made);
            state.containers.insert(id.clone(), (container.clone(), ContainerPhase::Created));
            Ok(id)
        })
    }

    fn start<'a>(&'a self, id: &'a str) -> Call<'a, ()> {
        self.changing(format!("start {id}"), move |state| {
            let found =
                state.containers.get_mut(id).ok_or_else(|| EngineError::Refused("gone".to_owned()))?;
            found.1 = ContainerPhase::Running { since: Timestamp(1) };
            Ok(())
        })
    }

    fn stop<'a>(&'a self, id: &'a str, _: Option<&'a StopSpec>) -> Call<'a, ()> {
        self.changing(format!("stop {id}"), move |state| {
            if let Some(found) = state.containers.get_mut(id) {
                found.1 = ContainerPhase::Stopped { code: 0 };
            }
            Ok(())
        })
    }

    fn signal<'a>(&'a self, id: &'a str, signal: &'a str) -> Call<'a, ()> {
        self.changing(format!("signal {id} {signal}"), move |state| {
            if let (Some(found), "SIGKILL") = (state.containers.get_mut(id), signal) {
                found.1 = ContainerPhase::Stopped { code: 137 };
            }
            Ok(())
        })
    }

    fn first_process<'a>(&'a self, _: &'a str) -> Call<'a, u32> {
        self.reading(|_| 1)
    }

    fn remove<'a>(&'a self, id: &'a str) -> Call<'a, ()> {
        self.changing(format!("remove {id}"), move |state| {
            let running = state
                .containers
                .get(id)
                .is_some_and(|found| matches!(found.1, ContainerPhase::Running { .. }));
            if running {
                return Err(EngineError::Refused("it runs".to_owned()));
            }
            state.containers.remove(id);
            Ok(())
        })
    }

    fn attach<'a>(&'a self, id: &'a str, network: &'a Name, address: Ipv4Addr) -> Call<'a, ()> {
        self.changing(format!("attach {id} {network}"), move |state| {
            if let Some(found) = state.containers.get_mut(id) {
                found.0.addresses.push((network.clone(), address));
            }
            Ok(())
        })
    }

    fn exec<'a>(&'a self, id: &'a str, argv: &'a [String], _: Duration) -> Call<'a, Exited> {
        self.changing(format!("exec {id} {}", argv.join(" ")), |_| {
            Ok(Exited { code: 0, output: b"out".to_vec() })
        })
    }

    fn exec_interactive<'a>(
        &'a self,
        _: &'a str,
        program: &'a Program,
        mut input: BoxStream<'a, Input>,
        output: mpsc::Sender<Output>,
    ) -> Call<'a, i64> {
        Box::pin(async move {
            output.send(Output::Errors(program.argv.join(" ").into())).await.ok();
            let talk = async {
                while let Some(Input::Data(data)) = input.next().await {
                    output.send(Output::Data(data)).await.ok();
                }
            };
            tokio::select! {
                () = talk => {}
                () = output.closed() => {}
            }
            Ok(3)
        })
    }

    fn run_once<'a>(&'a self, container: &'a NewContainer, task: TaskId, _: Duration) -> Call<'a, Exited> {
        self.changing(format!("run-once {} {task}", container.name), |_| {
            Ok(Exited { code: 0, output: b"once".to_vec() })
        })
    }

    fn sweep<'a>(&'a self, _: &'a str) -> Call<'a, ()> {
        self.reading(|_| ())
    }

    fn logs<'a>(&'a self, _: &'a str, _: u32, follow: bool) -> BoxStream<'a, Result<Bytes, EngineError>> {
        let line = stream::iter([Ok(Bytes::from_static(b"line\n"))]);
        if follow { line.chain(stream::pending()).boxed() } else { line.boxed() }
    }

    /// Ends with the entries that exist, as for a stopped container.
    fn log_entries(&self, id: &str, range: LogRange) -> BoxStream<'static, Result<LogEntry, EngineError>> {
        let Some(mut log) = self.state().logs.get(id).cloned() else {
            return stream::iter([Err(EngineError::Gone("gone".to_owned()))]).boxed();
        };
        log.drain(..range.tail.map_or(0, |tail| log.len().saturating_sub(tail as usize)));
        stream::iter(log.into_iter().filter(move |entry| entry.at >= range.since).map(Ok)).boxed()
    }

    fn changes(&self) -> BoxStream<'_, Change> {
        stream::pending().boxed()
    }
}

fn seen(id: &str, made: &NewContainer, state: &ContainerPhase) -> ContainerStatus {
    let number = |key: &str| made.labels[key].parse().expect("a number");
    ContainerStatus {
        id: id.to_owned(),
        name: made.name.clone(),
        member: MemberId(number(LABEL_MEMBER)),
        slot: made.labels[LABEL_SLOT].parse().expect("a slot"),
        revision: Revision(number(LABEL_REVISION)),
        hash: made.labels[LABEL_HASH].clone(),
        restarts: number(LABEL_RESTARTS),
        first: made.labels.contains_key(LABEL_FIRST),
        addresses: made.addresses.iter().cloned().collect(),
        state: state.clone(),
        setup: Setup::of(|key| made.labels.get(key)),
    }
}
