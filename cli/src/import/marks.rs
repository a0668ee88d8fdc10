//! Marks inside imported text: variables that are not set, and references such as `${secret:key}`.
//!
//! A mark is enclosed in NUL characters, which no input may contain. Text from a Compose file therefore cannot be
//! mistaken for a reference.

const EDGE: char = '\0';

/// A part of marked text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Piece<'a> {
    Literal(&'a str),
    /// The name of a variable that has no value.
    Unset(&'a str),
    /// What stands between `${` and `}`.
    Reference(&'a str),
}

pub fn unset(variable: &str) -> String {
    format!("{EDGE}?{variable}{EDGE}")
}

pub fn reference(body: &str) -> String {
    format!("{EDGE}{body}{EDGE}")
}

pub fn secret(name: &str) -> String {
    reference(&format!("secret:{name}"))
}

pub fn uses(service: &str, part: &str) -> String {
    reference(&format!("uses:{service}.{part}"))
}

pub fn pieces(text: &str) -> impl Iterator<Item = Piece<'_>> {
    text.split(EDGE).enumerate().map(|(index, piece)| match piece.strip_prefix('?') {
        _ if index % 2 == 0 => Piece::Literal(piece),
        Some(name) => Piece::Unset(name),
        None => Piece::Reference(piece),
    })
}

/// Replaces the pieces for which `change` returns a text.
pub fn map(text: &str, mut change: impl FnMut(Piece<'_>) -> Option<String>) -> String {
    let keep = |piece| match piece {
        Piece::Literal(text) => text.to_owned(),
        Piece::Unset(name) => unset(name),
        Piece::Reference(body) => reference(body),
    };
    pieces(text).map(|piece| change(piece).unwrap_or_else(|| keep(piece))).collect()
}

pub fn map_literals(text: &str, mut change: impl FnMut(&str) -> String) -> String {
    map(text, |piece| if let Piece::Literal(text) = piece { Some(change(text)) } else { None })
}

/// The text without its marks. As in Compose, a variable that is not set is empty.
pub fn plain(text: &str) -> String {
    text.split(EDGE).step_by(2).collect()
}

pub fn has_marks(text: &str) -> bool {
    text.contains(EDGE)
}

pub fn has_reference(text: &str) -> bool {
    pieces(text).any(|piece| matches!(piece, Piece::Reference(_)))
}

pub fn unset_variables(text: &str) -> impl Iterator<Item = &str> {
    pieces(text).filter_map(|piece| if let Piece::Unset(name) = piece { Some(name) } else { None })
}

/// The visible stand-in for a required variable that is not set.
pub fn placeholder(variable: &str) -> String {
    format!("unset-{}", variable.to_ascii_lowercase().replace('_', "-"))
}

/// The text with every byte of a mark replaced by NUL, so that a search finds nothing inside of marks.
pub fn mask(text: &str) -> String {
    let masked = |(index, piece): (usize, &str)| {
        if index % 2 == 0 { piece.to_owned() } else { "\0".repeat(piece.len()) }
    };
    text.split(EDGE).enumerate().map(masked).collect::<Vec<_>>().join("\0")
}
