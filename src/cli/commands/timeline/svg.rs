//! Writes SVG. All text of a log passes through here, and is escaped here.

use std::collections::{BTreeMap, HashSet};

use crate::cli::output::escape::is_control;

/// The picture's width in pixels.
pub(super) const WIDTH: f64 = 900.0;
/// How many classes `c0`, `c1`, … the style sheet has.
pub(super) const COLOURS: usize = 10;

/// The fills of blocked bars, which differ in their stripes as well as their colours.
const PATTERNS: &str = r##"<defs>
<pattern id="hatched" width="8" height="8" patternUnits="userSpaceOnUse" patternTransform="rotate(45)"><path d="M0 0h8v8H0z" fill="#a40e26"/><path d="M0 0h3v8H0z" fill="#660018"/></pattern>
<pattern id="barred" width="8" height="8" patternUnits="userSpaceOnUse"><path d="M0 0h8v8H0z" fill="#59636e"/><path d="M0 0h3v8H0z" fill="#393f46"/></pattern>
</defs>
"##;

#[derive(Clone, Copy)]
pub(super) struct Rect {
    pub(super) x: f64,
    pub(super) y: f64,
    pub(super) width: f64,
    pub(super) height: f64,
}

/// Each has a shape of its own, so that none depends on colour.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Marker {
    HandOver,
    Finished,
    Failed,
    Died,
}

/// Layers, from the bottom up.
#[derive(Default)]
pub(super) struct Canvas {
    grid: String,
    rects: String,
    /// Rectangles without tooltips, as one path for each class.
    paths: BTreeMap<String, String>,
    top: String,
    marked: HashSet<(Marker, i64, i64)>,
}

impl Canvas {
    pub(super) fn grid(&mut self, rect: Rect) {
        self.grid += &outline(rect);
    }

    pub(super) fn rect(&mut self, class: &str, Rect { x, y, width, height }: Rect, tooltip: &str) {
        self.rects += &format!(
            "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\" \
             rx=\"2\"><title>{}</title></rect>\n",
            escaped(tooltip)
        );
    }

    /// A rectangle on whole pixels, in a tenth of the bytes.
    pub(super) fn fill(&mut self, class: &str, rect: Rect) {
        *self.paths.entry(class.to_owned()).or_default() += &outline(rect);
    }

    /// A line of text whose middle is at the height `y`.
    pub(super) fn text(&mut self, class: &str, x: f64, y: f64, text: &str) {
        let y = y + 4.0;
        let text = escaped(text);
        self.top += &format!("<text class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\">{text}</text>\n");
    }

    /// The first of `texts` that fits into `rect`, if any does.
    pub(super) fn label(&mut self, class: &str, rect: Rect, texts: &[String]) {
        let fits = |text: &&String| text_width(text) + 12.0 <= rect.width && rect.height >= 12.0;
        if let Some(text) = texts.iter().find(fits) {
            let x = rect.x + rect.width / 2.0;
            let y = rect.y + rect.height / 2.0;
            self.text(&format!("middle {class}"), x, y, text);
        }
    }

    /// A marker around a point, unless the same one is close by.
    pub(super) fn marker(&mut self, marker: Marker, x: f64, y: f64, tooltip: &str) {
        let (class, shape) = match marker {
            Marker::HandOver => ("", "m-3-6l8 6-8 6z"),
            Marker::Finished => ("", "m-5-5h10v10h-10z"),
            Marker::Failed => (" alert", "m0-7l7 7-7 7-7-7z"),
            Marker::Died => (" alert", "m0-3l5-5 3 3-5 5 5 5-3 3-5-5-5 5-3-3 5-5-5-5 3-3z"),
        };
        if self.marked.insert((marker, x as i64 / 12, y as i64 / 12)) {
            self.top += &format!(
                "<path class=\"mark{class}\" d=\"M{x:.1} {y:.1}{shape}\"><title>{}</title></path>\n",
                escaped(tooltip)
            );
        }
    }

    /// The document. It has a background of its own, so that it can be read on any page.
    pub(super) fn finish(self, height: f64, description: &str) -> String {
        let Self { grid, rects, paths, top, .. } = self;
        let path = |(class, outlines)| format!("<path class=\"{class}\" d=\"{outlines}\"/>\n");
        // In reverse, `alert` lies on top of the colours.
        let paths: String = paths.into_iter().rev().map(path).collect();
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height}\" \
             viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" aria-label=\"{}\">\n<style>\n{}</style>\n{PATTERNS}\
             <rect class=\"page\" x=\".5\" y=\".5\" width=\"{}\" height=\"{}\" rx=\"6\"/>\n\
             <path class=\"grid\" d=\"{grid}\"/>\n{rects}{paths}{top}</svg>\n",
            escaped(description),
            include_str!("style.css"),
            WIDTH - 1.0,
            height - 1.0,
        )
    }
}

/// An estimate: the font is the viewer's.
pub(super) fn text_width(text: &str) -> f64 {
    text.chars().count() as f64 * 6.0
}

fn outline(Rect { x, y, width, height }: Rect) -> String {
    format!("M{x:.0} {y:.0}h{width:.0}v{height:.0}H{x:.0}z")
}

fn escaped(text: &str) -> String {
    // XML allows most of these in no form, and the others reverse the text that follows.
    let is_unfit = |c: char| is_control(c) || matches!(c, '\u{fffe}' | '\u{ffff}');
    let text = text.replace(is_unfit, " ").replace('&', "&amp;");
    text.replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
