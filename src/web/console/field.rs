//! The fields of forms. All of them are native controls, which need no JavaScript.

use askama::Template;

use super::request_context::RequestContext;

#[derive(Default, Template)]
#[template(path = "console/field.html")]
pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) label: String,
    hint: &'static str,
    value: String,
    /// Values and texts of a selection, or the suggestions for a line.
    options: Vec<(String, String)>,
    control: Control,
    pub(super) is_required: bool,
    /// The browser must not remember the value, not even for its back button.
    is_private: bool,
}

#[derive(Default)]
enum Control {
    #[default]
    Line,
    Lines,
    Hidden,
    Selection,
    Checkboxes,
    Tags,
    Secret,
    DateAndTime,
    TimeOfDay,
}

impl Field {
    /// A line of text, which is [`RequestContext::get`] of `name` after the form was sent.
    pub(super) fn new(name: &'static str, label: &str, value: &str) -> Field {
        Field { name, label: label.to_owned(), value: value.to_owned(), ..Field::default() }
    }

    pub(super) fn label(self, label: &str) -> Field {
        Field { label: label.to_owned(), ..self }
    }

    pub(super) fn hint(self, hint: &'static str) -> Field {
        Field { hint, ..self }
    }

    pub(super) fn required(self) -> Field {
        Field { is_required: true, ..self }
    }

    pub(super) fn private(self) -> Field {
        Field { is_private: true, ..self }
    }

    pub(super) fn hidden(name: &'static str, value: &str) -> Field {
        Field { control: Control::Hidden, ..Field::new(name, "", value) }
    }

    pub(super) fn multiline(self) -> Field {
        Field { control: Control::Lines, ..self }
    }

    /// A selection of these values, each with its text.
    pub(super) fn options(self, options: &[(&str, &str)]) -> Field {
        let options =
            options.iter().map(|&(value, text)| (value.to_owned(), text.to_owned())).collect();
        Field { options, control: Control::Selection, ..self }
    }

    /// The value of the field lists the checked options, separated by commas.
    pub(super) fn checkboxes(self, options: &[(&str, &str)]) -> Field {
        Field { control: Control::Checkboxes, ..self.options(options) }
    }

    /// Checkboxes for short texts, side by side. The field is omitted if there are none.
    pub(super) fn tags(self, options: Vec<(String, String)>) -> Field {
        Field { options, control: Control::Tags, ..self }
    }

    /// The browser offers these values, and accepts others, too.
    pub(super) fn suggest(self, values: impl IntoIterator<Item = String>) -> Field {
        Field { options: values.into_iter().map(|value| (value, String::new())).collect(), ..self }
    }

    pub(super) fn secret(self) -> Field {
        Field { control: Control::Secret, ..self }
    }

    pub(super) fn date_and_time(self) -> Field {
        Field { control: Control::DateAndTime, ..self }
    }

    pub(super) fn time_of_day(self) -> Field {
        Field { control: Control::TimeOfDay, ..self }
    }

    pub(super) fn keep_entered_value(&mut self, context: &RequestContext) {
        self.value = if matches!(self.control, Control::Checkboxes | Control::Tags) {
            context.checked(self.name).join(",")
        } else {
            context.get(self.name).to_owned()
        };
    }

    /// A date picker rejects seconds unless its step allows them.
    fn has_seconds(&self) -> bool {
        self.value.matches(':').count() > 1
    }

    fn is(&self, value: &str) -> bool {
        self.value.split(',').any(|chosen| chosen == value)
    }
}
