//! Draws delivered against offered records per second as SVG.

use std::fmt::{self, Formatter};

use crate::overload::{Curve, Point};

const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 400.0;

// The edges of the plot.
const LEFT: f64 = 76.0;
const RIGHT: f64 = 684.0;
const TOP: f64 = 72.0;
const BOTTOM: f64 = 344.0;

// Mid-tones, which are readable on both light and dark backgrounds.
const GREY: &str = "#737d8a";
const ORANGE: &str = "#d9730d";
const BLUE: &str = "#2f81f7";

/// Offered load is on a logarithmic axis, and throughput on a linear one that starts at zero.
pub struct Chart<'a> {
    title: String,
    curves: &'a [Curve],
    /// The steps of the sweep, which all curves share.
    steps: Vec<f64>,
    y_step: f64,
    y_max: f64,
}

impl<'a> Chart<'a> {
    /// Returns `None` without a curve.
    pub fn new(title: String, curves: &'a [Curve]) -> Option<Self> {
        let steps = curves.first()?.points.iter().map(|point| point.offered).collect();
        let peak = curves.iter().map(|curve| curve.peak).fold(1.0, f64::max);
        let y_step = round_step(peak / 5.0);
        Some(Self { title, curves, steps, y_step, y_max: (peak * 1.05 / y_step).ceil() * y_step })
    }

    fn x(&self, offered: f64) -> f64 {
        let (first, last) = (self.steps[0], self.steps[self.steps.len() - 1]);
        LEFT + (RIGHT - LEFT) * (offered / first).ln() / (last / first).ln()
    }

    fn y(&self, delivered: f64) -> f64 {
        BOTTOM - (BOTTOM - TOP) * delivered / self.y_max
    }

    fn axes(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for tick in 0..=(self.y_max / self.y_step).round() as u32 {
            let value = f64::from(tick) * self.y_step;
            let (y, opacity) = (self.y(value), if tick == 0 { 1.0 } else { 0.25 });
            writeln!(
                f,
                r#"<path d="M{LEFT} {y:.1}H{RIGHT}" stroke="{GREY}" opacity="{opacity}"/>"#
            )?;
            text(f, (LEFT - 10.0, y + 4.0), "end", &grouped(value))?;
        }
        for &offered in &self.steps {
            text(f, (self.x(offered), BOTTOM + 20.0), "middle", &grouped(offered))?;
        }
        text(f, (LEFT.midpoint(RIGHT), BOTTOM + 44.0), "middle", "offered records/s")?;
        writeln!(f, r#"<g transform="translate(16 {}) rotate(-90)">"#, TOP.midpoint(BOTTOM))?;
        text(f, (0.0, 0.0), "middle", "delivered records/s")?;
        writeln!(f, "</g>")
    }

    /// The line on which all offered records are delivered.
    fn keeping_up(&self) -> Vec<Point> {
        let (first, last) = (self.steps[0], self.steps[self.steps.len() - 1].min(self.y_max));
        let rates = (0..=32).map(|step| first * (last / first).powf(f64::from(step) / 32.0));
        rates
            .filter(|_| first < last)
            .map(|rate| Point { offered: rate, delivered: rate })
            .collect()
    }

    /// Draws a line and its entry in the legend.
    fn line(
        &self,
        f: &mut Formatter<'_>,
        slot: usize,
        label: &str,
        style: &str,
        points: &[Point],
    ) -> fmt::Result {
        let left = LEFT + 130.0 * slot as f64;
        write!(f, r#"<path fill="none" {style} d="M{left} 48h24"#)?;
        for (index, point) in points.iter().enumerate() {
            let command = if index == 0 { 'M' } else { 'L' };
            write!(f, "{command}{:.1} {:.1}", self.x(point.offered), self.y(point.delivered))?;
        }
        writeln!(f, r#""/>"#)?;
        text(f, (left + 32.0, 52.0), "start", label)
    }
}

impl fmt::Display for Chart<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(
            f,
            r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" role="img" "#
        )?;
        writeln!(
            f,
            r#"width="{WIDTH}" height="{HEIGHT}" font-family="sans-serif" font-size="13" fill="{GREY}">"#
        )?;
        writeln!(f, "<title>{}</title>", self.title)?;
        writeln!(
            f,
            r#"<text x="{LEFT}" y="22" font-size="15" font-weight="bold">{}</text>"#,
            self.title
        )?;
        self.axes(f)?;
        let dashed = format!(r#"stroke="{GREY}" stroke-dasharray="4 4""#);
        self.line(f, self.curves.len(), "keeping up", &dashed, &self.keeping_up())?;
        for (slot, curve) in self.curves.iter().enumerate() {
            let colour = if curve.build == "baseline" { ORANGE } else { BLUE };
            self.line(
                f,
                slot,
                curve.build,
                &format!(r#"stroke="{colour}" stroke-width="2.5""#),
                &curve.points,
            )?;
            for point in &curve.points {
                let (x, y) = (self.x(point.offered), self.y(point.delivered));
                writeln!(f, r#"<circle cx="{x:.1}" cy="{y:.1}" r="4" fill="{colour}"/>"#)?;
            }
        }
        writeln!(f, "</svg>")
    }
}

fn text(f: &mut Formatter<'_>, (x, y): (f64, f64), anchor: &str, text: &str) -> fmt::Result {
    writeln!(f, r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{text}</text>"#)
}

/// The smallest of 1, 2, 5, 10, 20, ... that is at least `least`.
fn round_step(least: f64) -> f64 {
    let power = 10_f64.powf(least.max(1.0).log10().floor());
    [1.0, 2.0, 5.0]
        .into_iter()
        .map(|digit| digit * power)
        .find(|&step| step >= least)
        .unwrap_or(10.0 * power)
}

/// A whole number with commas between its thousands.
fn grouped(value: f64) -> String {
    match value.round() as u64 {
        small @ ..1000 => small.to_string(),
        large => format!("{},{:03}", grouped((large / 1000) as f64), large % 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axis_labels_are_round_and_grouped() {
        assert_eq!([0.2, 200.0, 201.0, 760.0].map(round_step), [1.0, 200.0, 500.0, 1000.0]);
        assert_eq!([0.0, 999.6, 1_024_000.0].map(grouped), ["0", "1,000", "1,024,000"]);
    }
}
