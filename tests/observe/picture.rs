//! Draws a dashboard roughly as Grafana shows it, for review.

use std::fmt::Write as _;

use serde_json::Value;
use xtask::observe::{Dashboard, Form, PAGE, Panel, Place};

use crate::prometheus::Series;

/// Pixels of one column and one line of the page, and between panels.
const COLUMN: f64 = 50.0;
const LINE: f64 = 34.0;
const GAP: f64 = 6.0;
/// Above the first panel.
const HEAD: f64 = 40.0;
/// The table below a plot: a line for each series, as many as there is room for.
const ROW: f64 = 15.0;
const ROWS: usize = 5;
const COLOURS: [&str; 10] = [
    "#73bf69", "#f2cc0c", "#5794f2", "#ff9830", "#f2495c", "#b877d9", "#8ab8ff", "#c4162a",
    "#37872d", "#a352cc",
];

/// What a panel shows.
pub(crate) struct Shown<'a> {
    pub(crate) panel: &'a Panel,
    /// By query.
    pub(crate) found: Vec<Vec<Series>>,
}

/// A line of a plot.
struct Drawn {
    name: String,
    points: Vec<(f64, f64)>,
}

/// The page as SVG, with what its panels show between two times.
pub(crate) fn draw(dashboard: &Dashboard, panels: &[Shown<'_>], range: (f64, f64)) -> String {
    let places = dashboard.places();
    let lines = places.iter().map(|place| place.y + place.height).max();
    let width = PAGE as f64 * COLUMN;
    let height = lines.unwrap_or_default() as f64 * LINE + HEAD;
    let mut page = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" width=\"{width}\" height=\"{height}\" \
         font-family=\"sans-serif\" font-size=\"11\" fill=\"#ccccdc\">\n<rect width=\"100%\" height=\"100%\" fill=\"#111217\"/>\n\
         <text x=\"{GAP}\" y=\"26\" font-size=\"18\">Postrider: {}</text>\n",
        escaped(dashboard.title)
    );
    for (shown, place) in panels.iter().zip(places) {
        page.push_str(&panel(shown, place, range));
    }
    page + "</svg>\n"
}

fn panel(shown: &Shown<'_>, place: Place, range: (f64, f64)) -> String {
    let x = place.x as f64 * COLUMN;
    let y = place.y as f64 * LINE + HEAD;
    let width = place.width as f64 * COLUMN - GAP;
    let height = place.height as f64 * LINE - GAP;
    let mut drawn = format!(
        "<g transform=\"translate({x} {y})\"><rect width=\"{width}\" height=\"{height}\" rx=\"2\" fill=\"#181b1f\" stroke=\"#2c2f36\"/>\n\
         <text x=\"8\" y=\"17\" font-size=\"13\" font-weight=\"bold\">{}</text>\n",
        escaped(shown.panel.title)
    );
    let lines = lines(shown);
    if lines.is_empty() {
        let x = width / 2.0;
        let y = height / 2.0;
        let _ = writeln!(
            drawn,
            "<text x=\"{x}\" y=\"{y}\" text-anchor=\"middle\" fill=\"#888\">No data</text>"
        );
    } else if shown.panel.form == Form::Number {
        let value = lines[0].points.last().map_or(0.0, |(_, value)| *value);
        let x = width / 2.0;
        let y = height / 2.0 + 20.0;
        let _ = writeln!(
            drawn,
            "<text x=\"{x}\" y=\"{y}\" text-anchor=\"middle\" font-size=\"32\">{}</text>",
            written(value, shown.panel.unit)
        );
    } else {
        drawn.push_str(&plot(&lines, shown.panel.unit, (width, height), range));
    }
    drawn + "</g>\n"
}

/// The series that have any value, by name.
fn lines(shown: &Shown<'_>) -> Vec<Drawn> {
    let queries = shown.panel.queries.iter().zip(&shown.found);
    let all = queries.flat_map(|((_, legend), found)| {
        found.iter().map(|series| Drawn {
            name: named(legend, &series.labels),
            points: series.points.clone(),
        })
    });
    all.filter(|line| !line.points.is_empty()).collect()
}

/// "{{provider}}" as the label's value.
fn named(legend: &str, labels: &Value) -> String {
    let labels = labels.as_object().into_iter().flatten();
    labels.fold(legend.to_owned(), |name, (label, value)| {
        name.replace(&format!("{{{{{label}}}}}"), value.as_str().unwrap_or_default())
    })
}

fn plot(lines: &[Drawn], unit: &str, (width, height): (f64, f64), range: (f64, f64)) -> String {
    let rows = lines.len().min(ROWS) + usize::from(lines.len() > ROWS);
    let left = 64.0;
    let top = 28.0;
    let right = width - 10.0;
    let bottom = height - 26.0 - rows as f64 * ROW;
    let values = lines.iter().flat_map(|line| &line.points);
    let step = step(values.map(|(_, value)| *value).fold(0.0, f64::max));
    let most = 4.0 * step;
    let place = |(at, value): (f64, f64)| {
        let x = left + (at - range.0) / (range.1 - range.0) * (right - left);
        (x, bottom - value / most * (bottom - top))
    };
    let mut plot = String::new();
    for line in 0..=4 {
        let value = f64::from(line) * step;
        let (_, y) = place((range.0, value));
        let _ = writeln!(
            plot,
            "<path d=\"M{left} {y:.1}H{right}\" stroke=\"#2c2f36\"/><text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{}</text>",
            left - 6.0,
            y + 4.0,
            written(value, unit)
        );
    }
    for (number, line) in lines.iter().enumerate() {
        let colour = COLOURS[number % COLOURS.len()];
        let mut path = String::new();
        let mut last = f64::NEG_INFINITY;
        for point in &line.points {
            let (x, y) = place(*point);
            // Where values are missing, so is the line.
            let stroke = if point.0 - last > 1.5 { 'M' } else { 'L' };
            let _ = write!(path, "{stroke}{x:.1} {y:.1}");
            last = point.0;
        }
        let _ = writeln!(
            plot,
            "<path d=\"{path}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"1.4\"/>"
        );
        if number < ROWS {
            plot.push_str(&row(line, colour, unit, (width, bottom + 22.0 + number as f64 * ROW)));
        }
    }
    if lines.len() > ROWS {
        let y = bottom + 22.0 + ROWS as f64 * ROW;
        let more = lines.len() - ROWS;
        let _ = writeln!(plot, "<text x=\"22\" y=\"{y}\" fill=\"#888\">and {more} more</text>");
    }
    plot
}

/// A line of the table: the name, the last value and the largest.
fn row(line: &Drawn, colour: &str, unit: &str, (width, y): (f64, f64)) -> String {
    let values = line.points.iter().map(|(_, value)| *value);
    let last = values.clone().next_back();
    let most = values.fold(0.0, f64::max);
    format!(
        "<rect x=\"8\" y=\"{}\" width=\"10\" height=\"3\" fill=\"{colour}\"/><text x=\"22\" y=\"{y}\">{}</text>\
         <text x=\"{}\" y=\"{y}\" text-anchor=\"end\">last {}</text><text x=\"{}\" y=\"{y}\" text-anchor=\"end\">max {}</text>\n",
        y - 5.0,
        escaped(&line.name),
        width - 110.0,
        written(last.unwrap_or_default(), unit),
        width - 10.0,
        written(most, unit)
    )
}

/// A round axis step, four of which reach `most`.
fn step(most: f64) -> f64 {
    let rough = (most / 4.0).max(1e-9);
    let power = 10_f64.powf(rough.log10().floor());
    let steps = [1.0, 2.0, 2.5, 5.0, 10.0].map(|step| step * power);
    steps.into_iter().find(|step| *step >= rough).unwrap_or(rough)
}

/// A value in a unit, as Grafana names it.
fn written(value: f64, unit: &str) -> String {
    let plain = |value: f64| {
        let text = format!("{value:.3}");
        let text = text.trim_end_matches('0').trim_end_matches('.');
        text.to_owned()
    };
    match unit {
        "suffix:/s" => format!("{}/s", plain(value)),
        "percentunit" => format!("{} %", plain(value * 100.0)),
        "s" if value > 0.0 && value < 1.0 => format!("{} ms", plain((value * 1e4).round() / 10.0)),
        "s" => format!("{} s", plain(value)),
        "bytes" => format!("{} MiB", plain((value / 1048576.0).round())),
        _ => plain(value),
    }
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
