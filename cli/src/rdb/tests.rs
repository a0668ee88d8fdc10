//! Small dumps, written byte by byte. The scenario `redis-workloads` loads those of real servers.

use super::*;

fn dump(records: &[u8]) -> Vec<u8> {
    let mut bytes = [b"REDIS0012", records, &[END]].concat();
    bytes.extend(crc64::update(0, &bytes).to_le_bytes());
    bytes
}

fn commands(dump: &[u8], only: Option<u64>) -> Result<Vec<Vec<u8>>> {
    let mut all = Vec::new();
    convert(dump, only, |command| {
        all.push(command.to_vec());
        Ok(())
    })?;
    Ok(all)
}

#[test]
fn a_payload_is_what_dump_returns() {
    assert_eq!(crc64::update(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
    // `SET mykey 10`, `DUMP mykey` in format 9.
    assert_eq!(payload(0, b"\xc0\n"), b"\x00\xc0\n\t\x00\xbem\x06\x89Z(\x00\n");
}

#[test]
fn keys_keep_their_database_and_expiry() {
    let file =
        dump(b"\xfe\x00\xfc\xe8\x03\0\0\0\0\0\0\x00\x01a\x01x\x00\xc1\x39\x30\x01y\xfe\x03\x00\x01c\x01z");
    let value = |text: &[u8]| payload(0, text);
    let first =
        [restore(0, b"a", Some(1_000), &value(b"\x01x")), restore(0, b"12345", None, &value(b"\x01y"))];
    let all = commands(&file, None).unwrap();
    assert_eq!(all[..2], first);
    assert!(all[2].starts_with(b"*7\r\n$4\r\nEVAL\r\n"));
    assert_eq!(commands(&file, Some(3)).unwrap(), [restore(0, b"c", None, &value(b"\x01z"))]);
}

#[test]
fn compressed_names_are_expanded_and_musters_keys_are_left_out() {
    let file = dump(b"\x00\xc3\x05\x0c\x00k\xe0\x02\x00\x01v\x00\x0dmuster:master\x031 1");
    assert_eq!(commands(&file, None).unwrap(), [restore(0, b"kkkkkkkkkkkk", None, &payload(0, b"\x01v"))]);
}

#[test]
fn a_damaged_dump_is_refused() {
    let file = dump(b"\xfe\x00\x00\xc3\x05\x0c\x00k\xe0\x02\x00\x01v\x04\x01h\x01\x01f\x01v");
    assert_eq!(commands(&file, None).unwrap().len(), 2);
    for length in 0..file.len() {
        assert!(commands(&file[..length], None).is_err(), "cut at {length}");
    }
    for index in 9..file.len() {
        let mut damaged = file.clone();
        damaged[index] ^= 0x81;
        assert!(commands(&damaged, None).is_err(), "changed at {index}");
    }
    let error = |records: &[u8]| format!("{:#}", commands(&dump(records), None).unwrap_err());
    assert!(error(b"\x00\x01a\x81\xff\xff\xff\xff\xff\xff\xff\xff").contains("ends unexpectedly"));
    assert!(error(b"\xfa\x08aof-base\xc0\x01").contains("append-only file"));
    assert_eq!(error(b"\x63\x01a"), "in the record at byte 9: unsupported type 99");
}
