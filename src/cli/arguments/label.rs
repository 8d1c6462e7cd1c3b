//! Labels in flags.

/// Splits `KEY=VALUE`, without checking either part.
pub fn parse(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("must be like team=data")?;
    Ok((key.to_owned(), value.to_owned()))
}
