//! Tests the sources of keys, and that no error contains what was read.

use std::{
    fs,
    io::Write,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use narad_codec_aead::{KeyRing, KeySource};
use tempfile::TempDir;

use crate::support::{ONE, TWO};

fn file(content: &[u8], mode: u32) -> (TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("keys");
    fs::write(&path, content).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    (dir, path)
}

fn problem(text: &str) -> String {
    let error = KeyRing::parse(text).unwrap_err();
    let shown = format!("{error} {error:?}");
    for part in text.split([':', '\n', ',']).filter(|part| part.len() > 12) {
        assert!(!shown.contains(part), "{shown} repeats {part}");
    }
    error.to_string()
}

#[track_caller]
fn assert_refused(path: &Path, why: &str) {
    let shown = KeyRing::from_file(path).unwrap_err().to_string();
    assert!(shown.contains(path.to_str().unwrap()) && shown.contains(why), "{shown}");
}

#[test]
fn the_last_key_of_a_text_encrypts() {
    let text = format!("# of May\n{ONE}\n\n  # of June\r\n {TWO} \n");
    let ring = KeyRing::parse(&text).unwrap();
    assert_eq!((ring.active(), ring.ids().collect::<Vec<_>>()), (2, vec![1, 2]));
    let ring = KeyRing::parse(&format!("{TWO},{ONE}")).unwrap();
    assert_eq!((ring.active(), ring.ids().count()), (1, 2));
    assert_eq!(ring.with_active(2).unwrap().active(), 2);
}

#[test]
fn what_is_no_key_is_refused_by_its_line() {
    let short = "c2hvcnQ=";
    let long = "A".repeat(44);
    let longer = "A".repeat(400);
    for (text, expected) in [
        (String::new(), "it holds no key"),
        ("# nothing\n\n".to_owned(), "it holds no key"),
        (ONE[2..].to_owned(), "line 1: expected <number>:"),
        (format!("{ONE}\nx{TWO}"), "line 2: the number before the colon"),
        (format!("0{}", &ONE[1..]), "line 1: the number before the colon"),
        (format!("4294967296{}", &ONE[1..]), "line 1: the number before the colon"),
        (format!("{ONE}\n{ONE}"), "line 2: there is a key 1 already"),
        (format!("3:{short}"), "line 1: key 3 has another length"),
        (format!("3:{long}"), "line 1: key 3 has another length"),
        (format!("3:{longer}"), "line 1: key 3 has another length"),
        ("3:".to_owned(), "line 1: key 3 has another length"),
        (ONE.replace('=', ""), "line 1: key 1 is not base64"),
        (ONE.replace("b24=", "b2?="), "line 1: key 1 is not base64"),
        (ONE.replace("b25", "b2é"), "line 1: key 1 is not base64"),
    ] {
        let shown = problem(&text);
        assert!(shown.starts_with(expected), "{text}: {shown}");
    }
}

#[test]
fn a_file_is_read_that_only_its_owner_and_our_group_can_read() {
    for mode in [0o600, 0o400, 0o440, 0o640] {
        let (_dir, path) = file(ONE.as_bytes(), mode);
        assert_eq!(KeySource::File(path).read().unwrap().active(), 1);
    }
    for mode in [0o644, 0o444, 0o660, 0o650, 0o604, 0o620, 0o602, 0o610, 0o601] {
        let (_dir, path) = file(ONE.as_bytes(), mode);
        assert_refused(&path, &format!("is open to other users (mode {mode:04o})"));
    }
}

#[test]
fn another_group_may_read_only_a_file_of_root() {
    let (_dir, path) = file(ONE.as_bytes(), 0o440);
    if std::os::unix::fs::chown(&path, Some(0), Some(4242)).is_err() {
        if let Some(skips) = std::env::var_os("CI_SKIPS") {
            let mut skips = fs::File::options().append(true).open(skips).unwrap();
            skips.write_all(b"tests: a key file of another group, which needs root\n").unwrap();
        }
        return eprintln!("skipped: only root can give a file away");
    }
    assert_eq!(KeyRing::from_file(&path).unwrap().active(), 1);

    std::os::unix::fs::chown(&path, Some(4242), None).unwrap();

    assert_refused(&path, "is open to other users (mode 0440)");
}

#[test]
fn a_file_that_cannot_be_one_of_keys_is_refused_by_name() {
    let (dir, path) = file(b"1:\xFF\xFE", 0o600);
    let shown = KeyRing::from_file(&path).unwrap_err().to_string();
    assert!(shown.contains("keys: it is not text"), "{shown}");
    fs::write(&path, vec![b'#'; (64 << 10) + 1]).unwrap();
    assert_refused(&path, "it is larger than 64 KiB");
    fs::write(&path, b"").unwrap();
    assert_refused(&path, "it holds no key");
    // It looks like a regular file, but a read waits for the next kernel message.
    let kernel = PathBuf::from("/proc/kmsg");
    if kernel.exists() {
        assert!(KeyRing::from_file(&kernel).is_err());
    }
    assert_refused(&dir.path().join("missing"), "(os error 2)");
    assert_refused(dir.path(), "it is not a regular file");
    let fifo = dir.path().join("fifo");
    let made = std::process::Command::new("mkfifo").arg(&fifo).status().is_ok_and(|status| status.success());
    if made {
        // It does not wait for the other end.
        assert_refused(&fifo, "it is not a regular file");
    }
}

#[test]
fn a_variable_that_is_not_set_is_named() {
    let error = KeySource::Env("NARAD_TEST_UNSET_KEYS".to_owned()).read().unwrap_err();
    assert_eq!(error.to_string(), "environment variable NARAD_TEST_UNSET_KEYS: it is not set");
}

#[test]
fn a_key_for_new_frames_must_be_there() {
    let error = KeyRing::parse(ONE).unwrap().with_active(7).unwrap_err();
    assert_eq!(error.to_string(), "key 7 is to encrypt new frames and is not there; there are [1]");
}

#[test]
fn a_key_file_is_read_however_it_was_saved() {
    let text = format!("\u{feff}{ONE}\r\n\r\n{TWO}\r\n");
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let with_cr = format!("{ONE}\n# rotated\r{TWO}\r");
    for saved in [text.as_bytes(), &utf16, with_cr.as_bytes()] {
        let (_dir, path) = file(saved, 0o600);
        assert_eq!(KeyRing::from_file(&path).unwrap().ids().collect::<Vec<_>>(), [1, 2]);
    }
    assert_eq!(KeyRing::parse(&text).unwrap().active(), 2);
}
