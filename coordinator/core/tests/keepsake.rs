//! Compatibility of recovery copies: the fixture of every state format is read without loss.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::ZlibDecoder;
use muster_core::recovery::state_copy::StateCopy;
use muster_core::state::format::{STATE_FORMAT, decode_state};
use muster_property::committed;

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(name)
}

/// The recovery copy of a format's state fixture, encoded as in that format. Format 1 is not compressed.
fn written(format: u32) -> Vec<u8> {
    let state = std::fs::read(fixture(&format!("state-{format}.json"))).expect("each format has a state");
    let state = decode_state(&state).expect("each format is read");
    let mut keepsake = StateCopy::of(&state).expect("there is a platform in it");
    keepsake.state.format = format;
    if format == 1 {
        serde_json::to_vec(&keepsake).expect("plain data always has a JSON form")
    } else {
        keepsake.encode()
    }
}

/// The decompressed JSON. The compressed bytes may differ between versions of the compressor.
fn text(bytes: &[u8]) -> String {
    if bytes.starts_with(b"{") {
        return String::from_utf8(bytes.to_vec()).expect("JSON is text");
    }
    let packed = STANDARD.decode(bytes).expect("base64");
    let mut text = String::new();
    ZlibDecoder::new(&packed[..]).read_to_string(&mut text).expect("packed text");
    text
}

#[test]
fn keepsakes_of_every_format_are_read_and_lose_nothing() {
    for format in 1..=STATE_FORMAT {
        let file = fixture(&format!("keepsake-{format}.txt"));
        let bytes = committed(&file, || written(format));
        let keepsake = StateCopy::decode(&bytes).unwrap();
        assert_eq!((keepsake.state.members.len(), keepsake.renderings.len()), (8, 8));
        let again = serde_json::to_string(&keepsake).unwrap();
        assert!(again == text(&bytes), "keepsake-{format}.txt is not written as it was read");
        assert!(text(&keepsake.encode()) == again, "what is packed is not what was written");
    }
}
