//! Names of messages and fields, from the compiled proto files.

use std::collections::BTreeMap;

use prost::{Message, decode_length_delimiter};

/// The wire type of length-delimited fields.
const DELIMITED: usize = 2;

// Only the fields of google.protobuf.FileDescriptorSet that name fields; the others are skipped.
#[derive(Clone, PartialEq, Message)]
struct FileSet {
    #[prost(message, repeated, tag = "1")]
    files: Vec<File>,
}

#[derive(Clone, PartialEq, Message)]
struct File {
    #[prost(string, tag = "2")]
    package: String,
    #[prost(message, repeated, tag = "4")]
    messages: Vec<MessageEntry>,
}

#[derive(Clone, PartialEq, Message)]
struct MessageEntry {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    fields: Vec<Field>,
}

#[derive(Clone, PartialEq, Message)]
struct Field {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint32, tag = "3")]
    number: u32,
    /// The full name of the field's message type, with a leading dot.
    #[prost(string, tag = "6")]
    type_name: String,
}

/// Fields of each message, by its full name.
pub struct Schema(BTreeMap<String, Vec<Field>>);

impl Schema {
    pub fn today() -> Self {
        let set = FileSet::decode(muster_proto::DESCRIPTORS).expect("the build writes a descriptor set");
        let mut messages = BTreeMap::new();
        for file in set.files {
            for message in file.messages {
                messages.insert(format!("{}.{}", file.package, message.name), message.fields);
            }
        }
        Self(messages)
    }

    /// The names of all messages, and of their fields as `message.field`.
    pub fn names(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (message, fields) in &self.0 {
            names.push(message.clone());
            names.extend(fields.iter().map(|field| format!("{message}.{}", field.name)));
        }
        names
    }

    /// The names of the messages and fields in an encoded message, recursively and in wire order.
    pub fn names_in(&self, message: &str, mut bytes: &[u8]) -> Vec<String> {
        let mut names = vec![message.to_owned()];
        while !bytes.is_empty() {
            let key = varint(&mut bytes);
            let field = self.field(message, key >> 3);
            names.push(format!("{message}.{}", field.name));
            // A varint value or a length. Muster's messages have no fixed-width fields.
            let value = varint(&mut bytes);
            if key & 7 == DELIMITED {
                let (inside, rest) = bytes.split_at(value);
                bytes = rest;
                let inner = field.type_name.trim_start_matches('.');
                if self.0.contains_key(inner) {
                    names.extend(self.names_in(inner, inside));
                }
            }
        }
        names
    }

    fn field(&self, message: &str, number: usize) -> &Field {
        let mut fields = self.0.get(message).into_iter().flatten();
        let field = fields.find(|field| field.number as usize == number);
        field.unwrap_or_else(|| panic!("{message} has no field {number}"))
    }
}

fn varint(bytes: &mut &[u8]) -> usize {
    decode_length_delimiter(bytes).expect("a varint")
}
