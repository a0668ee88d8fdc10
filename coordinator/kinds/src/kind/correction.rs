//! Corrections: changes to a kind's rendering that an existing member gets only when its owner accepts them (ADR 41).
//!
//! A kind renders only the corrected form. For a member that lacks a correction, [`withhold`] takes the parts that it
//! changes from the member's stored rendering, so the old form needs no code.

use std::collections::BTreeMap;

use muster_model::plan::Rendered;
pub use muster_model::view::Severity;

/// A change to the rendering of a released version.
#[derive(Debug, Clone, Copy)]
pub struct Correction {
    /// Its name among all kinds, such as `mariadb-supervisor`. Specs store it, so it cannot change after a release.
    pub code: &'static str,
    /// One sentence for the list of pending updates, without the final period.
    pub summary: &'static str,
    /// What is at risk without it.
    pub severity: Severity,
    /// Whether a rendering has it. A member lacks it if this holds for the current rendering and not for its stored one.
    pub is_in: fn(&Rendered) -> bool,
    /// Everything that it adds, changes or removes. All other parts must work with both forms of these.
    pub parts: &'static [Part],
}

impl Correction {
    /// Whether a member gets it by changing from one rendering to another.
    #[must_use]
    pub fn is_added(&self, from: &Rendered, to: &Rendered) -> bool {
        !(self.is_in)(from) && (self.is_in)(to)
    }
}

/// A part of a [`Rendered`].
///
/// A withheld part keeps its stored value, so it must not depend on peers, other services or platform settings. If a change
/// of the service's own spec affects it, the member gets the correction. [`Part::Text`] has neither restriction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The command, and its variant for the first start.
    Command,
    /// The environment variable with this name.
    Env(&'static str),
    /// The file with this path.
    File(&'static str),
    /// All files below this directory.
    Directory(&'static str),
    /// A passage of a file whose other content continues to follow the inputs.
    Text {
        /// The file's path.
        path: &'static str,
        /// The passage before the correction.
        old: &'static str,
        /// The passage now. It cannot be empty: to remove a line, include an adjacent one in both.
        new: &'static str,
    },
    /// The probe with this name.
    Probe(&'static str),
    /// The action with this name.
    Action(&'static str),
    /// The memory file system at this path.
    Tmpfs(&'static str),
    /// The stop signal and timeout.
    Stop,
    /// The memory limit. The scheduler reserves the new one at once.
    MemoryLimit,
}

impl Part {
    /// Gives this part of `rendered` the value that it has in `stored`. It is removed if `stored` does not have it.
    fn restore(self, rendered: &mut Rendered, stored: &Rendered) {
        match self {
            Self::Command => {
                rendered.command.clone_from(&stored.command);
                // The present inputs decide whether the member may still bootstrap.
                if rendered.first_command.is_some() {
                    rendered.first_command.clone_from(&stored.first_command);
                }
            }
            Self::Env(name) => restore_entry(&mut rendered.env, &stored.env, name),
            Self::File(path) => restore_items(&mut rendered.files, &stored.files, |file| file.path == path),
            Self::Directory(path) => {
                let prefix = format!("{}/", path.trim_end_matches('/'));
                restore_items(&mut rendered.files, &stored.files, |file| file.path.starts_with(&prefix));
            }
            Self::Text { path, old, new } => {
                for file in rendered.files.iter_mut().filter(|file| file.path == path) {
                    file.content = file.content.replace(new, old);
                }
            }
            Self::Probe(name) => restore_items(&mut rendered.probes, &stored.probes, |it| it.name == name),
            Self::Action(name) => restore_entry(&mut rendered.actions, &stored.actions, name),
            Self::Tmpfs(path) => restore_items(&mut rendered.tmpfs, &stored.tmpfs, |it| it.path == path),
            Self::Stop => rendered.stop.clone_from(&stored.stop),
            Self::MemoryLimit => rendered.limits.memory_bytes = stored.limits.memory_bytes,
        }
    }
}

/// Returns `current` without `corrections`, which are in the order of [`super::Kind::corrections`].
#[must_use]
pub fn withhold(corrections: &[&Correction], current: &Rendered, stored: &Rendered) -> Rendered {
    // A passage is reverted only in the current text, never in a file that was taken from `stored`.
    let (passages, whole) = parts(corrections);
    restore(passages.into_iter().chain(whole), current, stored)
}

/// Whether two current renderings differ in a part that [`withhold`] would take from the stored one.
#[must_use]
pub fn hides_change(corrections: &[&Correction], before: &Rendered, after: &Rendered) -> bool {
    let (_, whole) = parts(corrections);
    restore(whole, after, before) != restore([], after, before)
}

/// The passages and the other parts, newest first.
fn parts(corrections: &[&Correction]) -> (Vec<Part>, Vec<Part>) {
    let all = corrections.iter().rev().flat_map(|correction| correction.parts.iter().copied());
    all.partition(|part| matches!(part, Part::Text { .. }))
}

fn restore(parts: impl IntoIterator<Item = Part>, current: &Rendered, stored: &Rendered) -> Rendered {
    let mut rendered = current.clone();
    parts.into_iter().for_each(|part| part.restore(&mut rendered, stored));
    // The hashes of a rendering depend on the order of its lists.
    order_like(&mut rendered.files, &stored.files, |file| &file.path);
    order_like(&mut rendered.probes, &stored.probes, |probe| &probe.name);
    order_like(&mut rendered.tmpfs, &stored.tmpfs, |tmpfs| &tmpfs.path);
    rendered
}

fn restore_entry<T: Clone>(map: &mut BTreeMap<String, T>, stored: &BTreeMap<String, T>, key: &str) {
    map.remove(key);
    map.extend(stored.get(key).map(|value| (key.to_owned(), value.clone())));
}

fn restore_items<T: Clone>(items: &mut Vec<T>, stored: &[T], is_part: impl Fn(&T) -> bool) {
    items.retain(|item| !is_part(item));
    items.extend(stored.iter().filter(|item| is_part(item)).cloned());
}

/// Sorts `items` into the order of `stored`, with new items last.
fn order_like<T>(items: &mut [T], stored: &[T], key: fn(&T) -> &String) {
    items.sort_by_key(|item| stored.iter().position(|old| key(old) == key(item)).unwrap_or(usize::MAX));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::child_of;

    const CONFIG: &str = "/muster/haproxy.cfg";

    fn proxy(config: &str) -> Rendered {
        let mut rendered = child_of(r#"{"kind":"postgres","defaults":2}"#, "proxy").render(0);
        config.clone_into(&mut rendered.files[0].content);
        rendered
    }

    fn of(parts: &'static [Part]) -> Correction {
        Correction { code: "test", summary: "", severity: Severity::Normal, is_in: |_| false, parts }
    }

    #[test]
    fn added_changed_and_removed_parts_are_restored_in_the_stored_order() {
        let (stored, mut current) = (proxy("old"), proxy("new"));
        current.command.push("-q".to_owned());
        current.env.insert("NEW".to_owned(), "1".to_owned());
        current.probes.remove(0);
        current.actions.clear();
        current.stop.timeout_ms += 1;
        let all = of(&[
            Part::Command,
            Part::Env("NEW"),
            Part::File(CONFIG),
            Part::Probe("alive"),
            Part::Action("reload"),
            Part::Stop,
        ]);
        assert_eq!(withhold(&[&all], &current, &stored), stored);
        assert_eq!(withhold(&[&of(&[Part::Directory("/muster/haproxy")])], &current, &stored), current);
    }

    #[test]
    fn passages_are_reverted_newest_first_and_the_rest_follows_the_inputs() {
        let first = of(&[Part::Text { path: CONFIG, old: "fall 3", new: "fall 2" }]);
        let second = of(&[Part::Text { path: CONFIG, old: "fall 2", new: "fall 1" }]);
        assert_eq!(withhold(&[&first, &second], &proxy("b fall 1"), &proxy("a fall 3")), proxy("b fall 3"));
    }

    #[test]
    fn only_a_whole_part_can_hide_a_change() {
        let hides = |parts| hides_change(&[&of(parts)], &proxy("a fall 2"), &proxy("b fall 2"));
        assert!(hides(&[Part::File(CONFIG)]));
        assert!(!hides(&[Part::Command, Part::Text { path: CONFIG, old: "fall 3", new: "fall 2" }]));
    }
}
