//! Parses Compose's short forms: ports, mounts, commands, sizes and durations.

use std::ops::RangeInclusive;

use super::node::{Node, Value};
use crate::import::marks;

/// An entry of `ports` or `expose`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortMapping {
    /// Empty for all addresses.
    pub address: String,
    pub published: Option<RangeInclusive<u16>>,
    pub target: RangeInclusive<u16>,
    pub protocol: String,
}

pub fn port_range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
    (0 < first && first <= last).then_some(first..=last)
}

/// `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`, or the long form.
pub fn port(node: &Node) -> Option<PortMapping> {
    let short = node.text();
    let [address, published, target, protocol] = if node.raw().is_some() {
        node.consume();
        let (ports, protocol) = short.split_once('/').unwrap_or((&short, ""));
        let mut parts = ports.rsplitn(3, ':');
        let (target, published, address) = (parts.next()?, parts.next(), parts.next());
        [address.unwrap_or(""), published.unwrap_or(""), target, protocol].map(str::to_owned)
    } else {
        ["host_ip", "published", "target", "protocol"]
            .map(|key| node.take(key).map(Node::text).unwrap_or_default())
    };
    Some(PortMapping {
        address: address.trim_matches(['[', ']']).to_owned(),
        published: if ["", "0"].contains(&published.as_str()) { None } else { Some(port_range(&published)?) },
        target: port_range(&target)?,
        protocol: if protocol.is_empty() { "tcp".to_owned() } else { protocol.to_ascii_lowercase() },
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MountKind {
    Volume,
    Bind,
    Tmpfs,
    Other,
}

/// An entry of `volumes`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    pub kind: MountKind,
    /// With marks; empty for an anonymous volume.
    pub source: String,
    pub target: String,
    pub read_only: bool,
    pub nocopy: bool,
}

/// `[SOURCE:]TARGET[:OPTIONS]`.
pub fn short_mount(text: &str) -> Mount {
    let mut parts: Vec<&str> = text.split(':').collect();
    // The colon of a Windows drive does not separate.
    let is_drive = matches!(parts[..], [drive, path, target, ..]
        if drive.len() == 1 && path.starts_with(['\\', '/']) && target.starts_with('/'));
    if is_drive {
        parts.splice(..2, [&text[..2 + parts[1].len()]]);
    }
    let (source, target, options) = match parts[..] {
        [target, options] if target.starts_with('/') && !options.contains('/') => ("", target, options),
        [source, target] => (source, target, ""),
        [source, target, options] => (source, target, options),
        _ => ("", text, ""),
    };
    let has = |option| options.split(',').any(|one| one == option);
    let is_path = source.starts_with(['.', '~']) || source.contains(['/', '\\']) || marks::has_marks(source);
    Mount {
        kind: if is_path { MountKind::Bind } else { MountKind::Volume },
        source: source.to_owned(),
        target: container_path(target),
        read_only: has("ro"),
        nocopy: has("nocopy"),
    }
}

pub fn mount(node: &Node) -> Mount {
    if let Some(short) = node.raw() {
        node.consume();
        return short_mount(short);
    }
    let kind = match node.take("type").map(Node::text).as_deref() {
        Some("volume") | None => MountKind::Volume,
        Some("bind") => MountKind::Bind,
        Some("tmpfs") => MountKind::Tmpfs,
        Some(_) => MountKind::Other,
    };
    Mount {
        kind,
        source: node.take("source").and_then(Node::raw).unwrap_or_default().to_owned(),
        target: container_path(&node.take("target").map(Node::text).unwrap_or_default()),
        read_only: node.take("read_only").is_some_and(Node::is_true),
        nocopy: node.open("volume").and_then(|volume| volume.take("nocopy")).is_some_and(Node::is_true),
    }
}

/// An absolute path without `.`, `..` and empty components.
pub fn container_path(written: &str) -> String {
    let (written, mut parts) = (marks::plain(written), Vec::new());
    for part in written.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

/// A list of arguments, or one string that is split as a shell would. `None` if it is malformed.
pub fn arguments(node: &Node) -> Option<Vec<String>> {
    match &node.value {
        Value::Scalar(line) => split(line),
        Value::List(items) => items.iter().map(|item| item.raw().map(str::to_owned)).collect(),
        Value::Null | Value::Map(_) => None,
    }
}

pub fn split(line: &str) -> Option<Vec<String>> {
    // Unlike a shell, Compose knows no comments.
    const HASH: &str = "\0#\0";
    let words = shlex::split(&line.replace('#', HASH))?;
    Some(words.iter().map(|word| word.replace(HASH, "#")).collect())
}

fn leading_number(text: &str) -> Option<(f64, &str)> {
    let (number, rest) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    Some((number.parse().ok()?, rest))
}

/// Bytes. Docker's units are binary: `1gb` is 1 GiB.
pub fn size(text: &str) -> Option<u64> {
    let (number, unit) = leading_number(text.trim())?;
    let unit = unit.trim_start().to_ascii_lowercase();
    let prefix = unit.trim_end_matches('b').trim_end_matches('i');
    let power = ["", "k", "m", "g", "t"].iter().position(|known| *known == prefix)?;
    Some((number * (1_u64 << (10 * power)) as f64) as u64)
}

/// Milliseconds of a duration such as `1m30s`. A bare number is seconds.
pub fn duration(text: &str) -> Option<u64> {
    let (mut rest, mut total) = (text.trim(), 0.0);
    loop {
        let (number, after) = leading_number(rest)?;
        let (unit, after) = after.split_at(after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len()));
        let units =
            [("us", 0.001), ("ms", 1.0), ("s", 1e3), ("", 1e3), ("m", 6e4), ("h", 3.6e6), ("d", 8.64e7)];
        total += number * units.iter().find(|(known, _)| *known == unit)?.1;
        rest = after;
        if rest.is_empty() {
            return Some(total as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_forms_are_parsed() {
        let port = |text: &str| {
            let found = port(&Node::new(Value::Scalar(text.to_owned()), Default::default()))?;
            Some((found.address, found.published, found.target, found.protocol))
        };
        assert_eq!(port("[::1]:53:5353/udp"), Some(("::1".into(), Some(53..=53), 5353..=5353, "udp".into())));
        assert_eq!(port("10.0.0.1::80-81"), Some(("10.0.0.1".into(), None, 80..=81, "tcp".into())));
        assert_eq!([port("http"), port("70000"), port("9-1")], [None, None, None]);

        let mount = short_mount("C:\\site:/srv//www/:ro,z");
        assert_eq!((mount.kind, &*mount.source, &*mount.target), (MountKind::Bind, "C:\\site", "/srv/www"));
        assert!(
            mount.read_only && short_mount("data:/d:nocopy").nocopy && short_mount("/d").source.is_empty()
        );

        assert_eq!(split("run --color #fff 'a b'").unwrap(), ["run", "--color", "#fff", "a b"]);
        assert_eq!(
            [size("1.5gb"), size("512M"), size("9"), size("1x")],
            [Some(3 << 29), Some(1 << 29), Some(9), None]
        );
        assert_eq!([duration("1m30s"), duration("0.5s"), duration("soon")], [Some(90_000), Some(500), None]);
    }
}
