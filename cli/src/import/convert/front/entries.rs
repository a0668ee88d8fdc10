//! Traefik's configuration as a flat list of keys, which records the keys that were used.

use std::collections::BTreeSet;

use crate::import::marks;
use crate::import::report::Origin;

/// A label, option or setting of a file, as a dotted key.
#[derive(Debug, Clone)]
pub struct Entry {
    /// In lower case, without `traefik.`.
    pub key: String,
    /// The last component as it was written.
    pub last: String,
    /// With marks. The items of a list are joined by commas.
    pub value: String,
    pub origin: Origin,
    used: std::cell::Cell<bool>,
}

#[derive(Debug, Default)]
pub struct Entries(Vec<Entry>);

impl Entries {
    pub fn push(&mut self, key: &str, value: &str, origin: &Origin) {
        let last = key.rsplit('.').next().unwrap_or_default().to_owned();
        let (key, value, origin) = (key.to_ascii_lowercase(), value.to_owned(), origin.clone());
        self.0.push(Entry { key, last, value, origin, used: false.into() });
    }

    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.0.iter()
    }

    /// The entries whose keys start with a prefix, each with the rest of its key.
    pub fn below<'a>(&'a self, prefix: &str) -> Vec<(&'a str, &'a Entry)> {
        self.0.iter().filter_map(|entry| Some((entry.key.strip_prefix(prefix)?, entry))).collect()
    }

    pub fn take(&self, key: &str) -> Option<&Entry> {
        self.0.iter().filter(|entry| entry.key == key).map(Entry::take).last()
    }

    /// The names that follow a prefix, such as those of the routers.
    pub fn names(&self, prefix: &str) -> BTreeSet<String> {
        self.below(prefix)
            .into_iter()
            .filter_map(|(rest, _)| rest.split('.').next())
            .map(str::to_owned)
            .collect()
    }
}

impl Entry {
    pub fn take(&self) -> &Self {
        self.used.set(true);
        self
    }

    pub fn is_used(&self) -> bool {
        self.used.get()
    }

    pub fn text(&self) -> String {
        marks::plain(&self.value).trim().to_owned()
    }

    pub fn list(&self) -> Vec<String> {
        self.text().split(',').map(|item| item.trim().to_owned()).filter(|item| !item.is_empty()).collect()
    }

    pub fn is_true(&self) -> bool {
        self.text().eq_ignore_ascii_case("true")
    }
}
