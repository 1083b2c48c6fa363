//! The MD5 sums with which clients check a body and its attributes.

use md5::{Digest, Md5};
use serde::{Serialize, Serializer, ser::Error};

/// An MD5 sum. It is written as hexadecimal digits.
#[derive(Debug, Clone, Copy)]
pub(super) struct Checksum(pub(super) [u8; 16]);

impl Checksum {
    pub(super) fn of(bytes: impl AsRef<[u8]>) -> Self {
        Self(Md5::digest(bytes).into())
    }
}

impl Serialize for Checksum {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut digits = [0; 32];
        hex::encode_to_slice(self.0, &mut digits).map_err(Error::custom)?;
        serializer.serialize_str(str::from_utf8(&digits).map_err(Error::custom)?)
    }
}
