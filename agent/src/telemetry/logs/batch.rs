//! The body of a request to Loki's push API, in its JSON form.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use muster_model::ids::{MemberId, Slot};
use serde::Serialize;

use crate::shared::log_cursor::{Line, Position};

/// A request is sent once it has this size. One more chunk keeps it far below Loki's limit of 4 MB.
const FULL: usize = 128 << 10;

/// Who wrote a line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Labels {
    pub platform: String,
    pub service: String,
    /// Absent for Muster's own lines.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slot: Option<String>,
    pub host: String,
    /// Sent as structured metadata: as a label, every replacement would add streams to the index.
    #[serde(skip)]
    pub member: Option<MemberId>,
}

impl Labels {
    /// Those of a member on the same host.
    pub fn of_member(&self, slot: &Slot, member: MemberId) -> Self {
        let (service, slot) = (slot.service.to_string(), Some(slot.to_string()));
        Self { service, slot, member: Some(member), ..self.clone() }
    }
}

/// Consecutive lines of one source.
#[derive(Debug)]
pub struct Chunk {
    pub labels: Arc<Labels>,
    pub lines: Vec<Line>,
    /// The container, and its position after these lines.
    pub position: Option<(String, Position)>,
}

impl Chunk {
    pub fn size(&self) -> usize {
        self.lines.iter().map(Line::size).sum()
    }
}

#[derive(Serialize)]
struct Stream<'a> {
    stream: StreamLabels<'a>,
    values: Vec<Value<'a>>,
}

#[derive(Serialize)]
struct StreamLabels<'a> {
    #[serde(flatten)]
    labels: &'a Labels,
    stream: &'static str,
}

/// Loki requires the time, and every value of the metadata, to be a string.
#[derive(Serialize)]
#[serde(untagged)]
enum Value<'a> {
    Plain(String, &'a str),
    WithMetadata(String, &'a str, &'a BTreeMap<&'static str, String>),
}

/// The chunks of one request.
#[derive(Debug, Default)]
pub struct Batch {
    body: Vec<u8>,
    pub lines: u64,
    /// To be recorded once the store has the lines.
    pub positions: BTreeMap<String, Position>,
}

impl Batch {
    pub const fn is_full(&self) -> bool {
        self.body.len() >= FULL
    }

    /// Leaves out the lines before `oldest`, for which Loki would reject the request.
    pub fn add(&mut self, chunk: &Chunk, oldest: u64) {
        let metadata = chunk.labels.member.map(|member| BTreeMap::from([("member", member.0.to_string())]));
        for (stderr, stream) in [(false, "stdout"), (true, "stderr")] {
            let lines = chunk.lines.iter().filter(|line| line.stderr == stderr && line.at >= oldest);
            let values: Vec<Value<'_>> = lines
                .map(|line| match &metadata {
                    Some(metadata) => Value::WithMetadata(line.at.to_string(), &line.text, metadata),
                    None => Value::Plain(line.at.to_string(), &line.text),
                })
                .collect();
            if values.is_empty() {
                continue;
            }
            let opening: &[u8] = if self.body.is_empty() { br#"{"streams":["# } else { b"," };
            self.body.extend_from_slice(opening);
            self.lines += values.len() as u64;
            let stream = Stream { stream: StreamLabels { labels: &chunk.labels, stream }, values };
            serde_json::to_writer(&mut self.body, &stream).expect("plain data always has a JSON form");
        }
        self.positions.extend(chunk.position.clone());
    }

    /// Takes the body; absent if there are no lines.
    pub fn take_body(&mut self) -> Option<Bytes> {
        let mut body = Some(std::mem::take(&mut self.body)).filter(|body| !body.is_empty())?;
        body.extend_from_slice(b"]}");
        Some(body.into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::telemetry::logs::tests::own_labels;

    #[test]
    fn the_body_has_the_documented_form() {
        let line = |at, stderr, text: &str| Line { at, stderr, text: text.to_owned() };
        let member = own_labels().of_member(&"web/2".parse().unwrap(), MemberId(17));
        let lines = vec![line(4, false, "too old"), line(5, false, "\"]}\u{1b}"), line(6, true, "")];
        let mut batch = Batch::default();
        batch.add(&Chunk { labels: member.into(), lines, position: None }, 5);
        batch.add(
            &Chunk { labels: own_labels().into(), lines: vec![line(7, true, "own")], position: None },
            5,
        );
        let web = |stream| json!({"platform": "shop", "service": "web", "slot": "web/2", "host": "h1", "stream": stream});
        let agent = json!({"platform": "shop", "service": "muster-agent", "host": "h1", "stream": "stderr"});
        let expected = json!({"streams": [
            {"stream": web("stdout"), "values": [["5", "\"]}\u{1b}", {"member": "17"}]]},
            {"stream": web("stderr"), "values": [["6", "", {"member": "17"}]]},
            {"stream": agent, "values": [["7", "own"]]},
        ]});
        assert_eq!(
            serde_json::from_slice::<serde_json::Value>(&batch.take_body().unwrap()).unwrap(),
            expected
        );
        assert_eq!((batch.lines, batch.take_body()), (3, None));
    }
}
