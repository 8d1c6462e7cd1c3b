//! Labels as people write them, in flags, forms and spreadsheets.

/// Splits `KEY=VALUE`. The server checks both parts.
pub fn parse(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("must be like team=data")?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

/// The items of a list, for [`parse`].
pub fn split(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', ';', '\n']).map(str::trim).filter(|item| !item.is_empty())
}
