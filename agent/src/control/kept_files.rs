//! `muster data files` on the host: sends a list or an archive of kept data, as fast as the operator reads it.

use std::io::{self, BufWriter, Write};

use bytes::Bytes;
use muster_model::ids::{MemberId, Name};
use muster_model::time::Timestamp;
use muster_model::view::KEPT_FILES_MAX;
use muster_proto::agents::{KeptRead, ProgramOutput};
use tokio::sync::mpsc;

use crate::shared::Shared;

/// Bytes in one message.
const CHUNK: usize = 64 << 10;

/// Reads on a thread of its own, which ends when this future is dropped.
pub(super) async fn send(
    shared: &Shared,
    member: MemberId,
    read: KeptRead,
    out: &mpsc::Sender<ProgramOutput>,
) -> Result<(), String> {
    let (volumes, (to, mut chunks)) = (shared.volumes.clone(), mpsc::channel(1));
    let reading = tokio::task::spawn_blocking(move || {
        let reader = match read.unmounted.as_str() {
            "" => volumes.read_quarantined(member, Timestamp(read.since)),
            volume => volumes.read_unmounted(member, Name::new(volume).map_err(io::Error::other)?),
        };
        let mut to = BufWriter::with_capacity(CHUNK, Chunks(to));
        let written = match read.archive {
            true => reader.archive(&read.path, &mut to),
            false => reader
                .list(&read.path, KEPT_FILES_MAX)
                .and_then(|list| Ok(serde_json::to_writer(&mut to, &list)?)),
        };
        let written = written.and_then(|()| to.flush());
        // After an error, the end of the archive must not be sent.
        drop(to.into_parts());
        written
    });
    while let Some(data) = chunks.recv().await {
        out.send(ProgramOutput { data, ..ProgramOutput::default() })
            .await
            .map_err(|_| "the operator has left")?;
    }
    reading.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

struct Chunks(mpsc::Sender<Bytes>);

impl Write for Chunks {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let data = &data[..data.len().min(CHUNK)];
        self.0.blocking_send(Bytes::copy_from_slice(data)).map(|()| data.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
