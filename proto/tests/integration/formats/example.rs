//! A message with a value in each field, whatever its type.

use std::any::type_name;
use std::fmt::Debug;

use prost::Message;

/// Reads bytes and compares what comes of them.
type Read = Box<dyn Fn(&[u8])>;

pub struct Example {
    /// Its full name in the proto files: `muster.agents.v1.FromAgent`.
    pub message: String,
    /// As today's type writes it.
    pub written: Vec<u8>,
    read: Read,
}

impl Example {
    pub fn of<M: Message + Default + PartialEq + Debug + 'static>(value: M) -> Self {
        let mut path = type_name::<M>().rsplit("::");
        let (name, package) = (path.next().unwrap_or_default(), path.next().unwrap_or_default());
        Self {
            message: format!("muster.{package}.v1.{name}"),
            written: value.encode_to_vec(),
            read: Box::new(move |bytes: &[u8]| {
                assert_eq!(M::decode(bytes).expect("what was written once can be read"), value);
            }),
        }
    }

    /// Panics unless today's type reads the same value from these bytes.
    pub fn is_read_from(&self, bytes: &[u8]) {
        (self.read)(bytes);
    }
}
