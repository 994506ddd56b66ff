//! Draws charts as self-contained SVG, without scripts, embedded fonts or external resources.
//!
//! Colours are CSS variables (`--c0` …), which [`STYLE`] defines for light and dark mode. Lines
//! also differ in their dash patterns, for colour-blind readers. No line is red or green, because
//! those colours would suggest a verdict. Only [`ratios`], which gives one, uses them.

use std::fmt::Write;

/// The style sheet of every picture.
const STYLE: &str = "\
:root{--ink:#1c1e21;--soft:#6b7280;--line:#e3e5e8;--ground:#fff;--c0:#1c6dd0;--c1:#d18b00;\
--c2:#4b5563;--c3:#a23fc4;--c4:#17a9c9;--c5:#8c5a3c;--c6:#e07bc0;--c7:#2b2d8f;\
--better:#2b8a3e;--worse:#c2255c}\
@media(prefers-color-scheme:dark){:root{--ink:#e8eaed;--soft:#9aa2ad;--line:#343a42;\
--ground:#15181c;--c0:#5aa5ff;--c1:#ffc247;--c2:#c3c9d1;--c3:#c77dee;--c4:#4fd8ec;--c5:#c49a7c;\
--c6:#ffb0e4;--c7:#8486ff;--better:#69db7c;--worse:#ff8fb1}}\
svg text{font:12px system-ui,sans-serif;fill:var(--ink)}svg text.soft{fill:var(--soft)}\
svg text.title{font-size:14px;font-weight:600}svg .area{stroke:none;opacity:.12}\
svg .grid{stroke:var(--line);stroke-width:1;fill:none}svg .ground{fill:var(--ground)}\
svg .band{stroke:none;opacity:.16}svg .curve{fill:none;stroke-width:2}\
svg .whisker{stroke-width:1.5}";

/// The number of colours in the style sheet. Higher colour indexes wrap around.
const COLOURS: usize = 8;
const DASHES: [&str; 4] = ["", "7 4", "2 3", "9 3 2 3"];
const WIDTH: f64 = 640.0;
/// The height of the area between the axes, in pixels.
const AREA_HEIGHT: f64 = 240.0;
const LEFT: f64 = 76.0;
const RIGHT: f64 = 36.0;
/// The room for the title and the first line of the legend.
const TOP: f64 = 54.0;
const BOTTOM: f64 = 44.0;
/// A generous estimate of a character's width, in pixels. SVG cannot measure text without a script.
const CHARACTER_WIDTH: f64 = 7.2;
/// The width of a legend entry without its text.
const LEGEND_MARK_WIDTH: f64 = 38.0;
/// The line height of the legend, in pixels.
const LEGEND_STEP: f64 = 18.0;
/// More dots than this would run into each other and hide their line.
const DOTS_MAX: usize = 60;
/// Smaller values, including 0, are clamped to this on a logarithmic axis.
const LEAST: f64 = 1e-9;
/// The smallest tail fraction on a percentile axis, which therefore ends at 99.9999999 %.
const TAIL_MIN: f64 = 1e-9;

/// The scale of an axis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scale {
    /// Logarithmic.
    Log,
    /// Logarithmic milliseconds. Each tick is labelled in the unit that suits it.
    Millis,
    /// Linear from 0. The text follows the number of each tick.
    Linear(&'static str),
    /// Percentiles, logarithmic in the tail: 0, 90, 99 and 99.9 are evenly spaced.
    Percentile,
}

/// How a series is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marks {
    /// A line.
    Line,
    /// A line with a dot at each point, if there are few enough to see them.
    Dots,
    /// A solid outline, shaded inside.
    Area,
}

/// A line in a plot.
#[derive(Clone, Debug)]
pub struct Series {
    /// The name in the legend.
    pub name: String,
    /// The colour index. A broker has the same one in all plots of a report.
    pub colour: usize,
    /// The index of the dash pattern.
    pub dash: usize,
    /// The points, in order of x.
    pub points: Vec<(f64, f64)>,
    /// The lowest and highest y at each point. It has the same length as `points`, or is empty.
    pub range: Vec<(f64, f64)>,
    /// How the series is drawn.
    pub marks: Marks,
}

/// A plot.
#[derive(Clone, Debug)]
pub struct Plot {
    /// The title above the plot.
    pub title: String,
    /// The label below the x axis.
    pub x_label: String,
    /// The label beside the y axis.
    pub y_label: String,
    /// The scale of the x axis.
    pub x: Scale,
    /// The scale of the y axis.
    pub y: Scale,
    /// The lines.
    pub series: Vec<Series>,
}

/// A value's position on an axis, before scaling to pixels.
fn place(scale: Scale, value: f64) -> f64 {
    match scale {
        Scale::Log | Scale::Millis => value.max(LEAST).log10(),
        Scale::Linear(_) => value,
        Scale::Percentile => -(1.0 - value / 100.0).max(TAIL_MIN).log10(),
    }
}

/// The lowest and highest position of an axis, in the unit of `place`.
fn ends(scale: Scale, values: impl Iterator<Item = f64>) -> Option<(f64, f64)> {
    let is_log = matches!(scale, Scale::Log | Scale::Millis);
    let values = values.filter(|value| value.is_finite() && (!is_log || *value > 0.0));
    let places: Vec<f64> = values.map(|value| place(scale, value)).collect();
    let low = places.iter().copied().reduce(f64::min)?;
    let high = places.iter().copied().reduce(f64::max)?;
    Some(match scale {
        Scale::Percentile => (0.0, high.max(1.0)),
        Scale::Linear(_) => (0.0, high.max(LEAST) * 1.04),
        Scale::Log | Scale::Millis if high - low < 0.5 => (low - 0.25, high + 0.25),
        // A curve that ends shortly below a power of 10 is easier to read with that tick above it.
        Scale::Millis if high.ceil() - high < 0.3 => (low - 0.05, high.ceil() + 0.02),
        Scale::Log | Scale::Millis => (low - 0.05, high + 0.05),
    })
}

/// The tick values of an axis, with their labels.
fn ticks(scale: Scale, low: f64, high: f64) -> Vec<(f64, String)> {
    match scale {
        Scale::Percentile => {
            let nines = (1..=(high + 1e-6) as i32).map(|nines| 100.0 - 10f64.powi(2 - nines));
            // A long axis has no room for a label of 0 beside that of the median.
            let first = [0.0, 50.0].into_iter().skip(usize::from(high > 4.0));
            first.chain(nines).map(|value| (value, format!("p{}", trimmed(value)))).collect()
        }
        Scale::Linear(unit) => {
            let decade = 10f64.powf((high / 8.0).log10().floor());
            let steps = [1.0, 2.0, 5.0].map(|step| step * decade);
            let step = steps.into_iter().find(|step| high / step <= 8.0).unwrap_or(10.0 * decade);
            let values = (0..=(high / step) as u32).map(|count| f64::from(count) * step);
            values.map(|value| (value, format!("{}{unit}", trimmed(value)))).collect()
        }
        Scale::Log | Scale::Millis => {
            let steps: &[f64] = match high - low {
                span if span < 0.7 => &[1.0, 1.5, 2.0, 3.0, 4.0, 5.0, 7.0],
                span if span < 2.5 => &[1.0, 2.0, 5.0],
                span if span < 4.0 => &[1.0, 3.0],
                _ => &[1.0],
            };
            let decades = low.floor() as i32..=high.ceil() as i32;
            let all = decades
                .flat_map(|exponent| steps.iter().map(move |step| step * 10f64.powi(exponent)));
            let is_inside = |value: &f64| (low..=high).contains(&value.log10());
            let label = |value: f64| match scale {
                Scale::Millis if value < 1.0 => format!("{} µs", trimmed(value * 1e3)),
                Scale::Millis if value < 1e3 => format!("{} ms", trimmed(value)),
                Scale::Millis => format!("{} s", trimmed(value / 1e3)),
                _ => short(value),
            };
            all.filter(is_inside).map(|value| (value, label(value))).collect()
        }
    }
}

/// Formats a number with an SI prefix: 1.5 k, 20 M.
pub fn short(value: f64) -> String {
    let (scaled, unit) = match value.abs() {
        a if a >= 1e9 => (value / 1e9, " G"),
        a if a >= 1e6 => (value / 1e6, " M"),
        a if a >= 1e3 => (value / 1e3, " k"),
        _ => (value, ""),
    };
    format!("{}{unit}", trimmed((scaled * 1e3).round() / 1e3))
}

/// Formats a number without trailing zeros and without the rounding errors of its last digits.
fn trimmed(value: f64) -> String {
    format!("{value:.7}").trim_end_matches('0').trim_end_matches('.').to_string()
}

/// Escapes text for SVG and HTML.
pub fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// The two axes of a picture.
struct Frame {
    x: (Scale, f64, f64),
    y: (Scale, f64, f64),
    /// The y coordinate of the top of the plot area, below the title and the legend.
    head: f64,
    /// The width of the whole picture.
    width: f64,
}

impl Frame {
    fn left(&self, value: f64) -> f64 {
        let (scale, low, high) = self.x;
        LEFT + (place(scale, value) - low) / (high - low) * (self.width - LEFT - RIGHT)
    }

    fn top(&self, value: f64) -> f64 {
        let (scale, low, high) = self.y;
        let share = ((place(scale, value) - low) / (high - low)).clamp(0.0, 1.0);
        self.head + (1.0 - share) * AREA_HEIGHT
    }
}

impl Plot {
    /// The picture; `None` when there is nothing to draw.
    pub fn svg(&self) -> Option<String> {
        let points = || self.series.iter().flat_map(|series| &series.points);
        let ranges = self.series.iter().flat_map(|series| &series.range);
        let y_values = points().map(|point| point.1).chain(ranges.flat_map(|r| [r.0, r.1]));
        let (left, right) = ends(self.x, points().map(|point| point.0))?;
        let (low, high) = ends(self.y, y_values)?;
        let right = if right > left { right } else { left + 1.0 };
        let legend = self.legend();
        let lines = legend.iter().map(|place| place.1 + 1).max().unwrap_or_default();
        let head = TOP + LEGEND_STEP * lines.saturating_sub(1) as f64;
        let frame =
            Frame { x: (self.x, left, right), y: (self.y, low, high), head, width: self.width() };
        let mut svg = opened(frame.width, head + AREA_HEIGHT + BOTTOM, &self.title);
        self.draw_axes(&mut svg, &frame);
        for series in self.series.iter().filter(|series| !series.points.is_empty()) {
            draw_series(&mut svg, &frame, series);
        }
        self.draw_legend(&mut svg, &legend);
        svg.push_str("</svg>\n");
        Some(svg)
    }

    fn draw_axes(&self, svg: &mut String, frame: &Frame) {
        let (bottom, right, head) = (frame.head + AREA_HEIGHT, frame.width - RIGHT, frame.head);
        for (value, text) in ticks(self.x, frame.x.1, frame.x.2) {
            let x = frame.left(value);
            let _ = write!(
                svg,
                "<path class=\"grid\" d=\"M{x:.1} {head}V{bottom}\"/>\
                 <text class=\"soft\" x=\"{x:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{text}\
                 </text>",
                bottom + 16.0
            );
        }
        for (value, text) in ticks(self.y, frame.y.1, frame.y.2) {
            let y = frame.top(value);
            let _ = write!(
                svg,
                "<path class=\"grid\" d=\"M{LEFT} {y:.1}H{right}\"/>\
                 <text class=\"soft\" x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"end\">{text}</text>",
                LEFT - 6.0,
                y + 4.0
            );
        }
        let _ = write!(
            svg,
            "<text class=\"title\" x=\"{LEFT}\" y=\"18\">{}</text>\
             <text class=\"soft\" transform=\"translate(14 {:.1})rotate(-90)\" \
             text-anchor=\"middle\">{}</text>\
             <text class=\"soft\" x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{}</text>",
            escaped(&self.title),
            f64::midpoint(head, bottom),
            escaped(&self.y_label),
            f64::midpoint(LEFT, right),
            bottom + BOTTOM - 8.0,
            escaped(&self.x_label)
        );
    }

    /// The width of the widest entry of the legend.
    fn entry_width(&self) -> f64 {
        let longest = self.series.iter().map(|series| series.name.chars().count()).max();
        LEGEND_MARK_WIDTH + longest.unwrap_or_default() as f64 * CHARACTER_WIDTH
    }

    /// The picture's width. A long title or name widens the picture, so that it is not clipped.
    fn width(&self) -> f64 {
        let title = self.title.chars().count() as f64 * CHARACTER_WIDTH * 1.2;
        WIDTH.max(LEFT + title.max(self.entry_width())).ceil()
    }

    /// The position of each series in the legend: its x coordinate and its line number.
    fn legend(&self) -> Vec<(f64, usize)> {
        let step = self.entry_width();
        let columns = (((self.width() - LEFT) / step) as usize).max(1);
        let place = |index: usize| (LEFT + (index % columns) as f64 * step, index / columns);
        (0..self.series.len()).map(place).collect()
    }

    fn draw_legend(&self, svg: &mut String, places: &[(f64, usize)]) {
        for (series, &(x, line)) in self.series.iter().zip(places) {
            let y = 38.0 + LEGEND_STEP * line as f64;
            let (colour, dash) = look(series);
            let _ = write!(
                svg,
                "<path class=\"curve\" style=\"stroke:var(--c{colour})\" \
                 stroke-dasharray=\"{dash}\" d=\"M{x:.1} {y:.1}h22\"/>\
                 <text x=\"{:.1}\" y=\"{:.1}\">{}</text>",
                x + 27.0,
                y + 4.0,
                escaped(&series.name)
            );
        }
    }
}

fn look(series: &Series) -> (usize, &'static str) {
    // Dashes would blur the steps of an outline. Once the colours repeat, the dashes must differ.
    let dash = if series.marks == Marks::Area { 0 } else { series.dash };
    (series.colour % COLOURS, DASHES[(dash + series.colour / COLOURS) % DASHES.len()])
}

fn draw_series(svg: &mut String, frame: &Frame, series: &Series) {
    let (colour, dash) = look(series);
    let at = |(x, y): (f64, f64)| format!("{:.1} {:.1}", frame.left(x), frame.top(y));
    if series.range.len() == series.points.len() && series.range.len() > 1 {
        let pairs = || series.points.iter().zip(&series.range);
        let above = pairs().map(|(point, range)| at((point.0, range.1)));
        let below = pairs().rev().map(|(point, range)| at((point.0, range.0)));
        let outline: Vec<String> = above.chain(below).collect();
        let _ = write!(
            svg,
            "<path class=\"band\" style=\"fill:var(--c{colour})\" d=\"M{}Z\"/>",
            outline.join("L")
        );
    }
    let corners: Vec<String> = series.points.iter().copied().map(at).collect();
    if series.marks == Marks::Area {
        let fill = format!("style=\"fill:var(--c{colour})\"");
        let _ = write!(svg, "<path class=\"area\" {fill} d=\"M{}Z\"/>", corners.join("L"));
    }
    let _ = write!(
        svg,
        "<path class=\"curve\" style=\"stroke:var(--c{colour})\" stroke-dasharray=\"{dash}\" \
         d=\"M{}\"><title>{}</title></path>",
        corners.join("L"),
        escaped(&series.name)
    );
    let has_dots = series.marks == Marks::Dots && series.points.len() <= DOTS_MAX;
    for &(x, y) in series.points.iter().filter(|_| has_dots) {
        let _ = write!(
            svg,
            "<circle cx=\"{:.1}\" cy=\"{:.1}\" r=\"3\" style=\"fill:var(--c{colour})\"><title>\
             {}: {}, {}</title></circle>",
            frame.left(x),
            frame.top(y),
            escaped(&series.name),
            short(x),
            short(y)
        );
    }
}

/// The opening of an SVG document, with its style sheet and background.
fn opened(width: f64, height: f64, title: &str) -> String {
    let title = escaped(title);
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         width=\"{width}\" height=\"{height}\" role=\"img\" aria-label=\"{title}\">\
         <style>{STYLE}</style><rect class=\"ground\" width=\"100%\" height=\"100%\"/>"
    )
}

/// One row of [`ratios`].
#[derive(Clone, Debug)]
pub struct Ratio {
    /// What was measured.
    pub name: String,
    /// The two figures that are compared.
    pub detail: String,
    /// How many times better the first figure is, from 0 to infinity. Below 1 means worse.
    pub spread: ringlog_testkit::table::Spread,
    /// The ratio in words.
    pub verdict: String,
}

/// Draws ratios as bars on a logarithmic scale around 1: green to the right for better, red to the
/// left for worse. A ratio of 0 or infinity reaches the edge. Returns `None` if there are no rows.
pub fn ratios(title: &str, rows: &[Ratio]) -> Option<String> {
    const FULL_WIDTH: f64 = 820.0;
    const AXIS: f64 = 570.0;
    const REACH: f64 = 140.0;
    const STEP: f64 = 44.0;
    if rows.is_empty() {
        return None;
    }
    let ends = rows.iter().flat_map(|row| [row.spread.low, row.spread.median, row.spread.high]);
    let most = ends.map(|end| end.log2().abs()).filter(|end| end.is_finite()).fold(1.0, f64::max);
    let x = |ratio: f64| AXIS + (ratio.log2() / most).clamp(-1.0, 1.0) * REACH;
    let mut svg = opened(FULL_WIDTH, 34.0 + STEP * rows.len() as f64, title);
    let _ = write!(
        svg,
        "<text x=\"8\" y=\"18\" font-weight=\"600\">{}</text><text class=\"soft\" x=\"{AXIS}\" \
         y=\"18\" text-anchor=\"middle\">← worse · log scale · better →</text>",
        escaped(title)
    );
    for (index, row) in rows.iter().enumerate() {
        let (end, low, high) = (x(row.spread.median), x(row.spread.low), x(row.spread.high));
        let colour = if row.spread.median < 1.0 { "worse" } else { "better" };
        let _ = write!(
            svg,
            "<g transform=\"translate(0 {})\"><path class=\"grid\" d=\"M0 0H{FULL_WIDTH}\"/>\
             <text x=\"8\" y=\"16\">{}</text><text class=\"soft\" x=\"8\" y=\"34\">{}</text>\
             <rect x=\"{:.1}\" y=\"22\" width=\"{:.1}\" height=\"16\" \
             style=\"fill:var(--{colour})\"/><path class=\"whisker\" style=\"stroke:var(--ink)\" \
             d=\"M{low:.1} 30H{high:.1}M{AXIS} 20V40\"/><text x=\"{:.1}\" y=\"34\">{}</text></g>",
            30.0 + STEP * index as f64,
            escaped(&row.name),
            escaped(&row.detail),
            end.min(AXIS),
            (end - AXIS).abs(),
            high.max(AXIS) + 8.0,
            escaped(&row.verdict)
        );
    }
    svg.push_str("</svg>\n");
    Some(svg)
}

#[cfg(test)]
#[path = "plot_test.rs"]
mod plot_test;
