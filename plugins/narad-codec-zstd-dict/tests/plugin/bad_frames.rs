//! Forged frames, with and without a dictionary. The codec refuses each of them, in bounded memory.
//!
//! narad-codecs has the checks of a frame, and tests each of them.

use narad_codec_zstd_dict::{ZstdDict, ZstdDictConfig, ZstdDictError};
use narad_codecs::ZstdError;
use narad_core::testkit::SimDisk;

use crate::support::{Said, codec, decode as decode_with, encode as encode_with, maintain, raw, records};

const MAGIC: [u8; 4] = [0x28, 0xB5, 0x2F, 0xFD];
/// The bit of the descriptor which says that the content is the window.
const SINGLE_SEGMENT: u8 = 0x20;

fn plain() -> ZstdDict {
    ZstdDict::new(ZstdDictConfig::default(), None).unwrap()
}

fn trained() -> ZstdDict {
    let codec = codec(&SimDisk::new(1));
    maintain(&codec, &records("order", 0..1000));
    codec
}

fn decode(stored: &[u8], stated: u32) -> Result<Vec<u8>, ZstdError> {
    decode_with(&plain(), stored, stated as usize).map_err(|said| match said {
        Said::Corrupt(error) => error,
        Said::MissingResource(error) => panic!("{error}"),
    })
}

fn encode(raw: &[u8]) -> Vec<u8> {
    encode_with(&plain(), raw)
}

/// Builds a zstd frame by hand: the descriptor and the bytes after it, then one last block of raw bytes.
fn by_hand(head: &[u8], raw: &[u8]) -> Vec<u8> {
    let block = ((raw.len() as u32) << 3 | 1).to_le_bytes();
    [&MAGIC, head, &block[..3], raw].concat()
}

#[test]
fn more_than_one_frame_is_refused() {
    let twice = [encode(b"abc"), encode(b"abc")].concat();
    assert!(matches!(decode(&twice, 6), Err(ZstdError::Length { actual: 3, stated: 6 })));
    assert!(matches!(decode(&twice, 3), Err(ZstdError::Trailing { .. })));
    for tail in [&[0][..], &MAGIC, &[0x50, 0x2A, 0x4D, 0x18, 0, 0, 0, 0]] {
        let stored = [&encode(b"abc"), tail].concat();
        assert!(matches!(decode(&stored, 3), Err(ZstdError::Trailing { .. })));
    }
    let skippable = [0x50, 0x2A, 0x4D, 0x18, 2, 0, 0, 0, 9, 9];
    assert!(matches!(decode(&skippable, 3), Err(ZstdError::NotAFrame)));
}

#[test]
fn a_frame_of_another_dictionary_is_named() {
    let wants = by_hand(&[SINGLE_SEGMENT | 3, 0xDD, 0xCC, 0xBB, 0x7A, 3], b"abc");
    for codec in [plain(), trained()] {
        let said = decode_with(&codec, &wants, 3).unwrap_err();
        assert!(matches!(
            said,
            Said::MissingResource(ZstdDictError::NoDictionary { id: 0x7ABB_CCDD, damaged: false })
        ));
    }
}

#[test]
fn every_cut_and_every_flipped_bit_ends_in_an_error_or_within_bounds() {
    let codec = trained();
    for count in [1, 30] {
        let raw: Vec<u8> = records("order", 0..count).iter().flat_map(raw).collect();
        let stored = encode_with(&codec, &raw);
        assert_eq!(decode_with(&codec, &stored, raw.len()).unwrap(), raw);
        for keep in 0..stored.len() {
            decode_with(&codec, &stored[..keep], raw.len()).unwrap_err();
        }
        for bit in 0..stored.len() * 8 {
            let mut damaged = stored.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            if let Ok(decoded) = decode_with(&codec, &damaged, raw.len()) {
                assert_eq!(decoded.len(), raw.len());
            }
        }
    }
}

#[test]
fn a_refused_frame_does_not_spoil_the_next() {
    let codec = trained();
    let record = raw(&records("order", 7..8)[0]);
    let with = encode_with(&codec, &record);
    for _ in 0..20 {
        decode_with(&codec, &by_hand(&[0, 0], b"abc"), 2).unwrap_err();
        assert_eq!(decode_with(&codec, &with, record.len()).unwrap(), record);
        assert_eq!(decode_with(&codec, &encode(b"abc"), 3).unwrap(), b"abc");
    }
}
