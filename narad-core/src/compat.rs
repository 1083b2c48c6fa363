//! Names of earlier releases. Nothing in this repository may use them.

use crate::{
    disk::Access,
    format::{HEADER_LEN, header_crc},
};

#[doc(hidden)]
#[deprecated = "use `header_crc`"]
pub fn frame_crc(header: &[u8; HEADER_LEN]) -> u32 {
    header_crc(header)
}

#[doc(hidden)]
#[expect(non_upper_case_globals, reason = "they were variants")]
impl Access {
    #[deprecated = "use `Access::Sequential`"]
    pub const Ahead: Self = Self::Sequential;
    #[deprecated = "use `Access::Random`"]
    pub const AsAsked: Self = Self::Random;
}

#[cfg(feature = "engine")]
#[doc(hidden)]
impl crate::store::Store {
    #[deprecated = "use `produce_log_dir`"]
    pub fn ingress_dir(&self) -> std::path::PathBuf {
        self.produce_log_dir()
    }
}
