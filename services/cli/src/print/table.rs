//! Tables that fit the terminal.
//!
//! Invariant: no value is cut off, and no word is broken. Prose wraps at spaces. Columns that still do not fit move
//! below their row, as "name: value". In a pipe, every row is one line.

use comfy_table::{Attribute, CellAlignment, Color, presets};
use model::escape_line;

use super::page::{Tone, paint, wrap};

/// Spaces between columns.
const GAP: u16 = 2;
/// Prose is hard to read in a narrower column.
const MIN_PROSE_WIDTH: usize = 30;

/// A column and its header.
#[derive(Debug, Clone, Copy)]
pub enum Column {
    /// Values that stay on one line, so that they can be copied.
    Text(&'static str),
    /// Values that are aligned right.
    Number(&'static str),
    /// Sentences, which may wrap. Only for the last column.
    Prose(&'static str),
}

impl Column {
    fn name(self) -> &'static str {
        let (Self::Text(name) | Self::Number(name) | Self::Prose(name)) = self;
        name
    }
}

/// An escaped value and its colour.
#[derive(Debug)]
pub struct Cell {
    text: String,
    tone: Tone,
}

impl Cell {
    /// A cell without style.
    pub fn new(value: impl ToString) -> Self {
        Self::toned(Tone::Plain, value)
    }

    /// A cell in the style of `tone`.
    pub fn toned(tone: Tone, value: impl ToString) -> Self {
        let text = escape_line(&value.to_string());
        Self { text, tone }
    }

    /// The name of a state or an event, in its colour.
    pub fn state(state: &str) -> Self {
        Self::toned(Tone::of(state), state)
    }

    fn styled(&self, lines: &[String]) -> comfy_table::Cell {
        let cell = comfy_table::Cell::new(lines.join("\n"));
        match self.tone {
            Tone::Plain => cell,
            Tone::Heading => cell.add_attribute(Attribute::Bold),
            Tone::Good => cell.fg(Color::DarkGreen),
            Tone::Warning => cell.fg(Color::DarkYellow),
            Tone::Bad => cell.fg(Color::DarkRed),
        }
    }

    /// The lines for this value below its row.
    fn below(&self, column: Column, width: usize) -> Vec<String> {
        let text = match column.name() {
            "" => self.text.clone(),
            name => format!("{}: {}", name.to_lowercase(), self.text),
        };
        let lines = match column {
            Column::Prose(_) => wrap(&text, width - 4),
            Column::Text(_) | Column::Number(_) => vec![text],
        };
        let indents = std::iter::once("  ").chain(std::iter::repeat("    "));
        let lines = indents.zip(lines);
        lines.map(|(indent, line)| format!("{indent}{}", paint(self.tone, &line))).collect()
    }
}

#[derive(Debug)]
struct Row {
    cells: Vec<Cell>,
    notes: Vec<(Column, Cell)>,
}

/// Rows under a header. Add it to a [`super::Page`] to print it.
#[derive(Debug)]
pub struct Table {
    columns: Vec<Column>,
    rows: Vec<Row>,
    has_header: bool,
}

impl Table {
    /// A table with a header. Put the most important columns first.
    pub fn new(columns: impl Into<Vec<Column>>) -> Self {
        Self { columns: columns.into(), rows: Vec::new(), has_header: true }
    }

    /// Leaves the header out: for names with their values, or for the later pages of a list.
    pub fn hide_header(&mut self) {
        self.has_header = false;
    }

    /// Adds a row with one cell for each column.
    pub fn row(&mut self, cells: impl Into<Vec<Cell>>) {
        let cells = cells.into();
        let notes = Vec::new();
        self.rows.push(Row { cells, notes });
    }

    /// Adds "name: value" below the last row, unless the value is empty.
    pub fn note(&mut self, name: Column, value: &str) {
        if let Some(row) = self.rows.last_mut() {
            row.notes.push((name, Cell::new(value)));
        }
    }

    pub(super) fn lines(&self, width: usize) -> Vec<String> {
        let widths = self.fit(width);
        let mut grid = comfy_table::Table::new();
        grid.load_style(presets::NOTHING).enforce_styling();
        grid.style_text_only();
        let header = self.has_header.then(|| self.header(widths.len()));
        let mut layout = Vec::new();
        for row in header.iter().chain(&self.rows) {
            let mut cells = Vec::new();
            let mut height = 1;
            for (cell, width) in row.cells.iter().zip(&widths) {
                let lines = if cell.text.chars().count() > *width {
                    wrap(&cell.text, *width)
                } else {
                    vec![cell.text.clone()]
                };
                height = height.max(lines.len());
                cells.push(cell.styled(&lines));
            }
            grid.add_row(cells);
            layout.push((height, self.below(row, widths.len(), width)));
        }
        for (column, kind) in grid.column_iter_mut().zip(&self.columns) {
            column.set_padding((0, GAP));
            if let Column::Number(_) = kind {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        let mut drawn = grid.lines().map(|line| line.trim_end().to_owned());
        let mut lines = Vec::new();
        for (height, below) in layout {
            lines.extend(drawn.by_ref().take(height).chain(below));
        }
        lines
    }

    fn header(&self, shown: usize) -> Row {
        let names = self.columns.iter().take(shown);
        let cells = names.map(|column| Cell::toned(Tone::Heading, column.name()));
        let cells = cells.collect();
        let notes = Vec::new();
        Row { cells, notes }
    }

    /// The lines below `row`: its values after the first `shown`, and its notes.
    fn below(&self, row: &Row, shown: usize, width: usize) -> Vec<String> {
        let moved = self.columns.iter().zip(&row.cells).skip(shown);
        let notes = row.notes.iter().map(|(name, cell)| (name, cell));
        let all = moved.chain(notes);
        all.filter(|(_, cell)| !matches!(cell.text.as_str(), "" | "-"))
            .flat_map(|(column, cell)| cell.below(*column, width))
            .collect()
    }

    /// The widths of the leading columns that fit into `room`. The first column always stays.
    fn fit(&self, mut room: usize) -> Vec<usize> {
        let mut widths = Vec::new();
        for (index, column) in self.columns.iter().enumerate() {
            let cells = self.rows.iter().filter_map(|row| row.cells.get(index));
            let texts = cells.map(|cell| cell.text.as_str()).chain([column.name()]);
            let whole = longest(texts.clone());
            let word = longest(texts.flat_map(|text| text.split(' ')));
            match column {
                _ if whole <= room || index == 0 => widths.push(whole),
                Column::Prose(_) if word.max(MIN_PROSE_WIDTH) <= room => widths.push(room),
                _ => break,
            }
            room = room.saturating_sub(whole + usize::from(GAP));
        }
        widths
    }
}

fn longest<'a>(texts: impl Iterator<Item = &'a str>) -> usize {
    let lengths = texts.map(|text| text.chars().count());
    lengths.max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::print::Page;

    fn shown(width: usize) -> String {
        use Column::{Number, Prose, Text};
        let mut table = Table::new([Text("ADDRESS"), Number("TRIES"), Prose("REPLY")]);
        let reply = "451 try again later, see 01a2051e-9873-730d-bfed-b419dce42ca2";
        table.row(["ann@b.example", "12", reply].map(Cell::new));
        table.row(["bo\n@b", "1", "-"].map(Cell::new));
        table.note(Text("NOTE"), "x");
        Page::with_width(width).table(&table).plain()
    }

    #[test]
    fn a_pipe_gets_each_row_on_one_line() {
        let expected = r"ADDRESS        TRIES  REPLY
ann@b.example     12  451 try again later, see 01a2051e-9873-730d-bfed-b419dce42ca2
bo\u000a@b         1  -
  note: x";
        assert_eq!(shown(usize::MAX), expected);
    }

    #[test]
    fn prose_wraps_between_words() {
        let expected = r"ADDRESS        TRIES  REPLY
ann@b.example     12  451 try again later, see
                      01a2051e-9873-730d-bfed-b419dce42ca2
bo\u000a@b         1  -
  note: x";
        assert_eq!(shown(80), expected);
    }

    #[test]
    fn a_column_without_room_moves_below_its_row() {
        let expected = r"ADDRESS        TRIES
ann@b.example     12
  reply: 451 try again later, see
    01a2051e-9873-730d-bfed-b419dce42ca2
bo\u000a@b         1
  note: x";
        assert_eq!(shown(55), expected);
    }
}
