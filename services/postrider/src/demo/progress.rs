//! Shows the progress of the demo.

use std::fmt::Write as _;
use std::time::Duration;

use cli::print::{print_stderr, print_stderr_unescaped};
use tokio::time::Instant;

use super::balance;
use super::records::Records;
use super::world::PROVIDERS;

/// The width of a bar, in characters.
const BAR_WIDTH: usize = 32;
/// How often a line is printed if the output is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Shows progress on standard error: a live table on a terminal, and periodic lines otherwise.
pub(crate) struct Progress {
    expected: usize,
    is_terminal: bool,
    began: Instant,
    drawn_lines: usize,
    last_line: Option<Instant>,
    notes: Vec<String>,
}

impl Progress {
    pub(crate) fn new(expected: usize, is_terminal: bool) -> Self {
        Self {
            expected,
            is_terminal,
            began: Instant::now(),
            drawn_lines: 0,
            last_line: None,
            notes: Vec::new(),
        }
    }

    /// Prints a line that stays on the screen.
    pub(crate) fn note(&mut self, text: &str) {
        let note = format!("{:>6.1} s  {text}", self.began.elapsed().as_secs_f64());
        if !self.is_terminal {
            print_stderr(&note);
        }
        self.notes.push(note);
    }

    /// Shows the current state.
    pub(crate) fn show(&mut self, records: &Records) {
        if self.is_terminal {
            self.draw(records);
        } else if self.last_line.is_none_or(|last| last.elapsed() >= LINE_INTERVAL) {
            self.last_line = Some(Instant::now());
            print_stderr(self.summary(records));
        }
    }

    /// Shows the final state.
    pub(crate) fn finish(&mut self, records: &Records) {
        self.last_line = None;
        self.show(records);
    }

    fn summary(&self, records: &Records) -> String {
        let seconds = self.began.elapsed().as_secs_f64();
        let submitted = records.accepted_count();
        let ended = records.ended_count();
        let expected = self.expected;
        format!("{seconds:>6.1} s  accepted {submitted:>5}  ended {ended:>5}  of {expected}")
    }

    fn draw(&mut self, records: &Records) {
        let mut screen = String::new();
        if self.drawn_lines > 0 {
            // Back to the first line of the table; every line is cleared before it is drawn again.
            let _ = write!(screen, "\x1b[{}A", self.drawn_lines);
        }
        let mut lines = vec![self.summary(records)];
        for ((domain, line), provider) in balance::lines(records).into_iter().zip(&PROVIDERS) {
            let share = |part: usize| {
                (part * BAR_WIDTH).checked_div(line.accepted.max(1)).unwrap_or(0).min(BAR_WIDTH)
            };
            let good = share(line.delivered);
            let bad = share(line.bounced + line.other);
            let rest = BAR_WIDTH.saturating_sub(good + bad);
            let bar = format!(
                "\x1b[32m{}\x1b[31m{}\x1b[90m{}\x1b[0m",
                "█".repeat(good),
                "█".repeat(bad),
                "░".repeat(rest)
            );
            lines.push(format!(
                "  {domain:<16} {bar} {:>5} delivered {:>5} waiting {:>5} bounced   {}",
                line.delivered, line.waiting, line.bounced, provider.behaviour
            ));
        }
        lines.extend(self.notes.iter().cloned());
        self.drawn_lines = lines.len();
        let lines: Vec<String> = lines.iter().map(|line| format!("\x1b[2K{line}")).collect();
        screen.push_str(&lines.join("\n"));
        print_stderr_unescaped(screen);
    }
}
