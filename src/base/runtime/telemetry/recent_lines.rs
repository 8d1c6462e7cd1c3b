//! The last lines of the log, for `muster debug collect`.

use std::collections::VecDeque;

const LINES_MAX: usize = 10_000;
/// With the other diagnostics, they fit into one message.
const BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct RecentLines {
    lines: VecDeque<Box<[u8]>>,
    bytes: usize,
}

impl RecentLines {
    pub(super) fn push(&mut self, line: &[u8]) {
        self.lines.push_back(line.into());
        self.bytes += line.len();
        while (self.lines.len() > LINES_MAX || self.bytes > BYTES_MAX)
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }

    pub(super) fn concat(&self) -> Vec<u8> {
        let mut all = Vec::with_capacity(self.bytes);
        self.lines.iter().for_each(|line| all.extend_from_slice(line));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_lines_are_dropped_by_number_and_size() {
        let mut recent = RecentLines::default();
        for number in 0..LINES_MAX + 2 {
            recent.push(format!("{number}\n").as_bytes());
        }
        assert!(recent.concat().starts_with(b"2\n3\n"));
        recent.push(&vec![b'x'; BYTES_MAX - 6]);
        assert!(recent.concat().starts_with(b"10001\nxx"));
    }
}
