//! A type-erased example of a message.

use std::any::type_name;
use std::fmt::Debug;

use prost::Message;

/// Decodes bytes, and compares the result with the example.
type Read = Box<dyn Fn(&[u8])>;

pub struct Example {
    /// Its full name in the proto files: `muster.agents.v1.FromAgent`.
    pub message: String,
    /// Its encoding by the current version.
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

    /// Panics unless these bytes decode to the example.
    pub fn is_read_from(&self, bytes: &[u8]) {
        (self.read)(bytes);
    }
}
