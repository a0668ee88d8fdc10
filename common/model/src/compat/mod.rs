//! Compatibility with Muster 0.1, which made decisions by matching the text of messages.
//!
//! This is the only module that reads such text. It works in both directions: text that 0.1 stored or sent is translated
//! to typed values, and typed values that go to a 0.1 peer get the phrase that it looks for. The phrases here are a
//! protocol and must never be reworded.

pub mod features;
pub mod member;
pub mod reason;
pub mod rpc;
pub mod view;

/// Announced by a client that reads codes and signals. Other clients receive the phrases of 0.1.
pub const TYPED_REASONS: &str = "typed-reasons";

/// Where 0.1 looks for a phrase in a text.
#[derive(Debug, Clone, Copy)]
enum Phrase {
    Whole(&'static str),
    Start(&'static str),
    End(&'static str),
    Anywhere(&'static str),
    /// One item of a comma-separated list.
    Item(&'static str),
}

impl Phrase {
    fn is_in(self, text: &str) -> bool {
        match self {
            Self::Whole(phrase) => text == phrase,
            Self::Start(phrase) => text.starts_with(phrase),
            Self::End(phrase) => text.ends_with(phrase),
            Self::Anywhere(phrase) => text.contains(phrase),
            Self::Item(phrase) => text.split(", ").any(|item| item == phrase),
        }
    }

    /// The text, with the phrase added if 0.1 would not find it there.
    fn added_to(self, text: String) -> String {
        match self {
            _ if self.is_in(&text) => text,
            Self::Whole(phrase) => phrase.to_owned(),
            Self::Start(phrase) => format!("{phrase}: {text}"),
            Self::End(phrase) | Self::Anywhere(phrase) => format!("{text}; {phrase}"),
            Self::Item(phrase) => format!("{text}, {phrase}"),
        }
    }
}
