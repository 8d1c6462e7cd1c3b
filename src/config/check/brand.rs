//! Validates the settings for the appearance of the sign-in pages.

use std::io::Read as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use url::Url;

use super::Check;
use crate::definitions::{self as setting, Setting};
use crate::resolved::Brand;

/// Each page contains the logo.
const LOGO_KIB_MAX: u64 = 64;

impl Check<'_> {
    pub(super) fn brand(&mut self) -> Brand {
        Brand {
            name: self.text(setting::BRAND_NAME).filter(|name| !name.trim().is_empty()),
            logo: if self.reads_files { self.if_set(setting::BRAND_LOGO, logo) } else { None },
            color: self.if_set(setting::BRAND_COLOR, color),
            help_url: self.if_set(setting::BRAND_HELP_URL, help_url),
        }
    }

    fn if_set<T>(&mut self, name: Setting, read: fn(&str) -> Result<T, String>) -> Option<T> {
        self.text(name)?;
        self.read(name, read)
    }
}

fn logo(path: &str) -> Result<String, String> {
    let mut image = Vec::new();
    let bytes_max = LOGO_KIB_MAX << 10;
    let read =
        std::fs::File::open(path).and_then(|it| it.take(bytes_max + 1).read_to_end(&mut image));
    let bytes = read.map_err(|error| format!("cannot be read: {error}"))?;
    if u64::try_from(bytes).is_ok_and(|bytes| bytes > bytes_max) {
        return Err(format!("is larger than {LOGO_KIB_MAX} KiB"));
    }
    let kind = match image.as_slice() {
        [0x89, b'P', b'N', b'G', ..] => "png",
        [0xff, 0xd8, 0xff, ..] => "jpeg",
        [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'E', b'B', b'P', ..] => "webp",
        text if text.windows(4).any(|it| it == b"<svg") => "svg+xml",
        _ => return Err("is not a PNG, JPEG, WebP or SVG image".to_owned()),
    };
    Ok(format!("data:image/{kind};base64,{}", BASE64_STANDARD.encode(image)))
}

fn color(text: &str) -> Result<[u8; 3], String> {
    let mut digits = text.trim().trim_start_matches('#').to_owned();
    if digits.len() == 3 {
        digits = digits.chars().flat_map(|digit| [digit, digit]).collect();
    }
    let mut color = [0; 3];
    let decoded = hex::decode_to_slice(digits, &mut color);
    decoded.map(|()| color).map_err(|_| "is not a colour such as #1a56db".to_owned())
}

fn help_url(text: &str) -> Result<String, String> {
    let url = Url::parse(text).ok().filter(|it| ["https", "http", "mailto"].contains(&it.scheme()));
    url.map(String::from).ok_or_else(|| "is not an https:, http: or mailto: URL".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_colours_links_and_small_images_are_accepted() {
        assert_eq!([color("#1A56db"), color("0f0")], [Ok([0x1a, 0x56, 0xdb]), Ok([0, 0xff, 0])]);
        assert!(color("red").is_err() && color("#123456;}").is_err() && color("€").is_err());
        assert!(help_url("mailto:it@corp.example").is_ok());
        assert!(help_url("javascript:alert(1)").is_err() && help_url("/help").is_err());
        let folder = tempfile::tempdir().unwrap();
        let logo_of = |content: &[u8]| {
            let path = folder.path().join("logo.png");
            std::fs::write(&path, content).unwrap();
            logo(path.to_str().unwrap())
        };
        assert_eq!(logo_of(b"<svg/>").unwrap(), "data:image/svg+xml;base64,PHN2Zy8+");
        assert!(logo_of(b"\x89PNG").unwrap().starts_with("data:image/png;"));
        assert!(logo_of(b"%PDF").unwrap_err().contains("not a PNG"));
        assert_eq!(logo_of(&b"<svg".repeat(20_000)).unwrap_err(), "is larger than 64 KiB");
    }
}
