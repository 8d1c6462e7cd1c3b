//! References to runbooks.

/// A runbook, identified by its heading in `docs/runbooks.md` or `docs/runbooks/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Runbook(pub &'static str);

pub const LOST_MAJORITY: Runbook = Runbook("Loss of the majority");

impl Runbook {
    pub fn title(self) -> &'static str {
        self.0
    }

    /// Its name in URLs and in `muster help runbook`.
    pub fn name(self) -> String {
        muster_text::heading_anchor(self.0)
    }
}
