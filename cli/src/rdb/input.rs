//! Reads the lengths and strings of an RDB file, and keeps its checksum and the bytes of the current value.

use std::io::Read;

use anyhow::{Context, Result, bail, ensure};

use super::crc64;

/// Redis' limit for a string.
const STRING_MAX: u64 = 512 << 20;

/// A length, or the encoding of a string that has none.
enum Length {
    Plain(u64),
    Encoded(u8),
}

/// A string as the file stores it.
enum Stored<'a> {
    Plain(&'a [u8]),
    Integer(i64),
    Compressed { data: &'a [u8], length: u64 },
}

pub struct Input<R> {
    source: R,
    /// The bytes that were read so far.
    pub position: u64,
    /// Their checksum.
    pub crc: u64,
    /// Those since it was last cleared.
    pub recent: Vec<u8>,
}

impl<R: Read> Input<R> {
    pub const fn new(source: R) -> Self {
        Self { source, position: 0, crc: 0, recent: Vec::new() }
    }

    /// Memory grows only with what is really there, whatever a damaged length says.
    pub fn bytes(&mut self, count: u64) -> Result<&[u8]> {
        let start = self.recent.len();
        let read = self.source.by_ref().take(count).read_to_end(&mut self.recent)?;
        self.position += read as u64;
        ensure!(read as u64 == count, "the file ends unexpectedly");
        self.crc = crc64::update(self.crc, &self.recent[start..]);
        Ok(&self.recent[start..])
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        Ok(self.bytes(N as u64)?.try_into()?)
    }

    pub fn byte(&mut self) -> Result<u8> {
        self.array().map(|[byte]| byte)
    }

    fn length_or_encoding(&mut self) -> Result<Length> {
        let first = self.byte()?;
        Ok(match first {
            0x00..=0x3f => Length::Plain(first.into()),
            0x40..=0x7f => Length::Plain(u16::from_be_bytes([first & 0x3f, self.byte()?]).into()),
            0x80 => Length::Plain(u32::from_be_bytes(self.array()?).into()),
            0x81 => Length::Plain(u64::from_be_bytes(self.array()?)),
            0xc0..=0xff => Length::Encoded(first & 0x3f),
            _ => bail!("invalid length"),
        })
    }

    pub fn length(&mut self) -> Result<u64> {
        match self.length_or_encoding()? {
            Length::Plain(length) => Ok(length),
            Length::Encoded(_) => bail!("invalid length"),
        }
    }

    pub fn skip_lengths(&mut self, count: u64) -> Result<()> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    fn stored(&mut self) -> Result<Stored<'_>> {
        Ok(match self.length_or_encoding()? {
            Length::Plain(length) => Stored::Plain(self.bytes(length)?),
            Length::Encoded(0) => Stored::Integer(i8::from_le_bytes(self.array()?).into()),
            Length::Encoded(1) => Stored::Integer(i16::from_le_bytes(self.array()?).into()),
            Length::Encoded(2) => Stored::Integer(i32::from_le_bytes(self.array()?).into()),
            Length::Encoded(3) => {
                let (compressed, length) = (self.length()?, self.length()?);
                Stored::Compressed { data: self.bytes(compressed)?, length }
            }
            Length::Encoded(other) => bail!("unknown string encoding {other}"),
        })
    }

    pub fn skip_strings(&mut self, count: u64) -> Result<()> {
        (0..count).try_for_each(|_| self.stored().map(drop))
    }

    pub fn string(&mut self) -> Result<Vec<u8>> {
        match self.stored()? {
            Stored::Plain(bytes) => Ok(bytes.to_vec()),
            Stored::Integer(number) => Ok(number.to_string().into_bytes()),
            Stored::Compressed { data, length } => {
                decompress(data, length).context("invalid compressed string")
            }
        }
    }
}

/// LZF: a control byte introduces either literal bytes or a reference to earlier output.
fn decompress(mut data: &[u8], length: u64) -> Option<Vec<u8>> {
    let mut output: Vec<u8> = Vec::new();
    while let Some(&control) = data.split_off_first() {
        if control < 32 {
            output.extend_from_slice(data.split_off(..=usize::from(control))?);
        } else {
            let more = if control >> 5 == 7 { *data.split_off_first()? } else { 0 };
            let count = usize::from(control >> 5) + usize::from(more) + 2;
            let distance = usize::from(u16::from_be_bytes([control & 0x1f, *data.split_off_first()?])) + 1;
            let start = output.len().checked_sub(distance)?;
            // The ranges may overlap.
            for index in start..start + count {
                output.push(output[index]);
            }
        }
        if output.len() as u64 > length.min(STRING_MAX) {
            return None;
        }
    }
    (output.len() as u64 == length).then_some(output)
}
