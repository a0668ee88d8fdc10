//! The kind-specific settings of a service, with their typed form cached beside them.

use std::any::Any;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The settings as written. A kind parses them once, through [`Self::parsed`].
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KindSettings {
    fields: Map<String, Value>,
    #[serde(skip)]
    cache: OnceLock<Box<Parsed>>,
}

/// One typed form of the settings, and the next one if they are also read as another type.
struct Parsed {
    value: Box<dyn Any + Send + Sync>,
    next: OnceLock<Box<Self>>,
}

impl KindSettings {
    /// The settings as a `T`. `parse` runs on the first call, and again only after they were modified.
    pub fn parsed<T: Any + Send + Sync>(&self, parse: impl Fn() -> T) -> &T {
        let mut slot = &self.cache;
        loop {
            let entry =
                slot.get_or_init(|| Box::new(Parsed { value: Box::new(parse()), next: OnceLock::new() }));
            match entry.value.downcast_ref() {
                Some(value) => return value,
                None => slot = &entry.next,
            }
        }
    }
}

impl From<Map<String, Value>> for KindSettings {
    fn from(fields: Map<String, Value>) -> Self {
        Self { fields, cache: OnceLock::new() }
    }
}

impl Deref for KindSettings {
    type Target = Map<String, Value>;

    fn deref(&self) -> &Self::Target {
        &self.fields
    }
}

impl DerefMut for KindSettings {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.cache.take();
        &mut self.fields
    }
}

impl Clone for KindSettings {
    fn clone(&self) -> Self {
        self.fields.clone().into()
    }
}

impl PartialEq for KindSettings {
    fn eq(&self, other: &Self) -> bool {
        self.fields == other.fields
    }
}

impl fmt::Debug for KindSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fields.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn settings_are_parsed_once_and_again_after_a_change() {
        let calls = Cell::new(0);
        let count = |settings: &KindSettings| {
            *settings.parsed(|| {
                calls.set(calls.get() + 1);
                settings.len()
            })
        };
        let mut settings = KindSettings::default();
        assert_eq!((count(&settings), count(&settings), calls.get()), (0, 0, 1));
        assert_eq!(settings.parsed(|| "another type"), &"another type");
        settings.insert("members".to_owned(), 3.into());
        assert_eq!((count(&settings), calls.get()), (1, 2));
    }
}
