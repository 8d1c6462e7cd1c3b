//! The appearance of all pages of this process: the style sheet, and the company's brand.

use std::sync::OnceLock;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use muster_config::Brand;
use sha2::{Digest as _, Sha256};

static THEME: OnceLock<Theme> = OnceLock::new();

pub(super) struct Theme {
    pub(super) brand: Brand,
    /// Whether the manual is served, so that the pages can link to it.
    pub(super) has_manual: bool,
    /// The style sheet, which `layout.html` embeds.
    pub(super) style: String,
    /// What a `Content-Security-Policy` must allow for the style sheet and the logo.
    pub(super) sources: String,
}

/// Call it before the first page is served.
pub fn init_theme(brand: &Brand, has_manual: bool) {
    THEME.get_or_init(|| Theme::new(brand.clone(), has_manual));
}

pub(super) fn theme() -> &'static Theme {
    THEME.get_or_init(|| Theme::new(Brand::default(), false))
}

impl Theme {
    fn new(brand: Brand, has_manual: bool) -> Theme {
        let colors = brand.color.map(|color| {
            format!(
                ":root {{ --brand: #{}; --on-brand: {}; }}\n",
                hex::encode(color),
                text_on(color)
            )
        });
        let style = include_str!("page.css").to_owned() + &colors.unwrap_or_default();
        let digest = BASE64_STANDARD.encode(Sha256::digest(&style));
        let images = if brand.logo.is_some() { "img-src data:; " } else { "" };
        Theme {
            brand,
            has_manual,
            style,
            sources: format!("style-src 'sha256-{digest}'; {images}"),
        }
    }

    pub(super) fn name(&self) -> &str {
        self.brand.name.as_deref().unwrap_or("Muster")
    }
}

/// Black or white, whichever has more contrast to `color`: always more than WCAG's 4.5.
fn text_on(color: [u8; 3]) -> &'static str {
    let [red, green, blue] = color.map(|part| {
        let share = f64::from(part) / 255.0;
        if share <= 0.04045 { share / 12.92 } else { ((share + 0.055) / 1.055).powf(2.4) }
    });
    let luminance = 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
    if luminance / 0.05 > 1.05 / luminance { "#000" } else { "#fff" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_readable_on_every_colour() {
        let colors = [[0, 0, 0x80], [0x75; 3], [0x76; 3], [0xff, 0xdd, 0], [0xff, 0, 0]];
        assert_eq!(colors.map(text_on), ["#fff", "#fff", "#000", "#000", "#000"]);
    }
}
