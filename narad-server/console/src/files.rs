//! The console's files, embedded in the program, and their content security policy.

/// What the page may load and do, for the header `Content-Security-Policy`. It loads nothing from other sites, runs no
/// inline script, and cannot turn text into HTML.
pub const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// A file of the console.
#[derive(Debug)]
pub struct File {
    /// Its name. The page refers to its files by these names.
    pub name: &'static str,
    /// Its media type.
    pub media_type: &'static str,
    /// Its content.
    pub content: &'static [u8],
}

/// The name of the page itself.
pub const PAGE: &str = "index.html";

macro_rules! files {
    ($($media_type:literal: $($name:literal)*;)*) => {
        /// All files of the console.
        pub const FILES: &[File] = &[$($(File {
            name: $name,
            media_type: $media_type,
            content: include_bytes!(concat!("../static/", $name)),
        }),*),*];
    };
}

files! {
    "text/html; charset=utf-8": "index.html";
    "text/css; charset=utf-8": "style.css";
    "image/svg+xml": "icon.svg";
    "text/javascript; charset=utf-8": "activity.js" "advice.js" "api.js" "app.js" "dom.js" "format.js" "me.js" "messages.js"
        "nodes.js" "plot.js" "produce.js" "reader.js" "seek.js" "settings.js" "tokens.js" "topic.js" "topics.js"
        "user.js" "users.js";
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, path::Path};

    use super::*;

    #[test]
    fn every_file_in_the_folder_is_served() {
        let folder = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("static")).unwrap();
        let found: BTreeSet<String> =
            folder.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        assert_eq!(found, FILES.iter().map(|file| file.name.to_owned()).collect());
        assert!(found.contains(PAGE));
    }
}
