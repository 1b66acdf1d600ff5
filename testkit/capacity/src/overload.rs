//! Evaluates the overload sweep: how much of its peak throughput a build keeps at ten times that load.

use std::fmt;

use serde::Serialize;

use crate::report::Comparison;
use crate::scene::OVERLOAD;

/// The multiple of the peak throughput at which a build is judged.
const FACTOR: f64 = 10.0;

/// One step of the sweep, in records per second.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Point {
    pub offered: f64,
    pub delivered: f64,
}

/// One build's results in the sweep.
#[derive(Debug, Serialize)]
pub struct Curve {
    pub build: &'static str,
    /// In ascending order of offered load; never empty.
    pub points: Vec<Point>,
    pub peak: f64,
    /// The first step that offers ten times the peak, or else the last step.
    pub overloaded: Point,
}

impl Curve {
    /// Returns `None` if there are too few points for a sweep, or if nothing was delivered.
    pub fn new(build: &'static str, points: Vec<Point>) -> Option<Self> {
        let peak = points.iter().map(|point| point.delivered).fold(0.0, f64::max);
        let overloaded =
            *points.iter().find(|point| point.offered >= FACTOR * peak).or(points.last())?;
        (peak > 0.0 && points[0].offered < points.last()?.offered).then_some(Self {
            build,
            points,
            peak,
            overloaded,
        })
    }
}

pub fn curves(comparisons: &[Comparison]) -> Vec<Curve> {
    let curve = |build| {
        let steps = comparisons.iter().filter(|comparison| comparison.scene.matches(OVERLOAD));
        let points = steps.flat_map(Comparison::builds).filter(|&(name, _)| name == build).map(
            |(_, figures)| Point {
                offered: figures.offered_per_second,
                delivered: figures.records_per_second,
            },
        );
        Curve::new(build, points.collect())
    };
    ["baseline", "current"].into_iter().filter_map(curve).collect()
}

impl fmt::Display for Curve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { build, peak, overloaded, .. } = self;
        let (factor, percent) = (overloaded.offered / peak, 100.0 * overloaded.delivered / peak);
        write!(
            f,
            "{build} peaks at {peak:.0} records/s and delivers {percent:.0} % of that at {factor:.1} times the load"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn curve(points: &[(f64, f64)]) -> Option<Curve> {
        Curve::new(
            "current",
            points.iter().map(|&(offered, delivered)| Point { offered, delivered }).collect(),
        )
    }

    #[test]
    fn a_build_is_judged_at_ten_times_its_peak_or_at_the_last_step() {
        let points = [(10.0, 10.0), (50.0, 20.0), (200.0, 15.0), (400.0, 1.0)];
        assert_eq!(
            curve(&points).unwrap().to_string(),
            "current peaks at 20 records/s and delivers 75 % of that at 10.0 times the load"
        );
        assert_eq!(curve(&points[..2]).unwrap().overloaded.offered, 50.0);
        assert!(curve(&points[..1]).is_none());
    }
}
