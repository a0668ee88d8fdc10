//! Reads from an ELF file what a host must offer to run it: the architecture and the version of glibc.

use std::fmt;

/// Section type of the symbol versions that a file requires.
const SHT_GNU_VERNEED: usize = 0x6fff_fffe;

/// The instruction set of an executable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Architecture {
    machine: u16,
    is_64_bit: bool,
    is_little_endian: bool,
}

impl Architecture {
    /// From the first 20 bytes of a file; absent if it is not ELF.
    #[must_use]
    pub fn of(header: &[u8]) -> Option<Self> {
        let header = header.get(..20).filter(|header| header.starts_with(b"\x7fELF"))?;
        let (bytes, is_little_endian) = ([header[18], header[19]], header[5] == 1);
        let machine = if is_little_endian { u16::from_le_bytes(bytes) } else { u16::from_be_bytes(bytes) };
        Some(Self { machine, is_64_bit: header[4] == 2, is_little_endian })
    }
}

/// Debian's name for it.
impl fmt::Display for Architecture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.machine, self.is_64_bit, self.is_little_endian) {
            (3, ..) => "i386",
            (21, _, true) => "ppc64el",
            (22, true, _) => "s390x",
            (40, ..) => "arm",
            (62, true, _) => "amd64",
            (183, ..) => "arm64",
            (243, true, _) => "riscv64",
            (machine, ..) => return write!(f, "ELF machine {machine}"),
        })
    }
}

/// The leading numbers of a version such as `2.36` or `28.1.1+dfsg1`, in an order that compares.
#[must_use]
pub fn version_numbers(text: &str) -> Vec<u32> {
    let numeric = text.split(|c: char| !c.is_ascii_digit() && c != '.').next().unwrap_or_default();
    numeric.split('.').map_while(|part| part.parse().ok()).collect()
}

/// The newest glibc version that a 64-bit little-endian file requires; absent for static and for other files.
#[must_use]
pub fn required_glibc(file: &[u8]) -> Option<String> {
    Architecture::of(file).filter(|found| found.is_64_bit && found.is_little_endian)?;
    let number = |at: usize, size: usize| {
        let bytes = file.get(at..at.checked_add(size)?)?;
        let value = bytes.iter().rev().fold(0_u64, |value, byte| value << 8 | u64::from(*byte));
        // Bounded, so that sums of these values cannot overflow.
        usize::try_from(u32::try_from(value).ok()?).ok()
    };
    let (table, entry_size, sections) = (number(0x28, 8)?, number(0x3a, 2)?, number(0x3c, 2)?);
    let section = |index: usize| table + index * entry_size;
    let needs = (0..sections).map(section).find(|at| number(at + 4, 4) == Some(SHT_GNU_VERNEED))?;
    let strings = number(section(number(needs + 0x28, 4)?) + 0x18, 8)?;
    let (mut library, mut versions) = (number(needs + 0x18, 8)?, Vec::new());
    for _ in 0..number(needs + 0x2c, 4)?.min(256) {
        let mut entry = library + number(library + 8, 4)?;
        for _ in 0..number(library + 2, 2)? {
            let name = file.get(strings + number(entry + 8, 4)?..)?.split(|byte| *byte == 0).next()?;
            // The loader only warns about a missing version that is marked weak.
            let is_weak = number(entry + 4, 2)? & 2 != 0;
            versions.extend(std::str::from_utf8(name).ok()?.strip_prefix("GLIBC_").filter(|_| !is_weak));
            entry += number(entry + 12, 4)?;
        }
        library += number(library + 12, 4)?;
    }
    versions.into_iter().max_by_key(|version| version_numbers(version)).map(str::to_owned)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The header of a 64-bit little-endian executable.
    pub fn header(machine: u8) -> Vec<u8> {
        [b"\x7fELF\x02\x01".as_slice(), &[0; 12], &[machine, 0]].concat()
    }

    #[test]
    fn the_architecture_is_read_from_the_header() {
        assert_eq!(Architecture::of(&header(62)).unwrap().to_string(), "amd64");
        assert_eq!(Architecture::of(&header(183)).unwrap().to_string(), "arm64");
        assert_eq!(Architecture::of(b"#!/bin/sh\necho this is a script\n"), None);
    }

    #[test]
    #[cfg(target_env = "gnu")]
    fn this_executable_requires_glibc_and_a_truncated_copy_does_not_panic() {
        let file = std::fs::read(std::env::current_exe().unwrap()).unwrap();
        let required = version_numbers(&required_glibc(&file).unwrap());
        assert!(required >= vec![2, 17] && required < vec![3], "{required:?}");
        assert_eq!(required_glibc(&file[..4096]), None);
    }

    #[test]
    fn versions_compare_by_number() {
        assert!(version_numbers("2.9") < version_numbers("2.34"));
        assert_eq!(version_numbers("28.1.1+dfsg1-2"), [28, 1, 1]);
    }
}
