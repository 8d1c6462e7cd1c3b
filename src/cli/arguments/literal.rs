//! Filters that compare text literally. With a pattern, they would match nothing, which looks like good news.

pub(crate) fn text(text: &str) -> Result<String, &'static str> {
    if text.contains('*') {
        return Err("this filter has no wildcards: give the text without *");
    }
    Ok(text.to_owned())
}

pub(crate) fn one_name(name: &str) -> Result<String, &'static str> {
    if name.contains(',') {
        return Err("this filter takes only one name");
    }
    text(name)
}
