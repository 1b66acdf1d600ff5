//! Runs scenes, each with both builds at the same time, so that they share the machine's noise.

use std::fs;
use std::sync::Arc;

use tokio::task::JoinSet;

use crate::args::Args;
use crate::figures::Figures;
use crate::function::environment;
use crate::report::Comparison;
use crate::scene::Scene;
use crate::services::tls::Certificates;
use crate::trial::{self, Build};
use crate::{Result, stream};

/// What all scenes share.
pub struct Benchmark {
    pub args: Args,
    pub certificates: Certificates,
    baseline: Option<Build>,
    pub current: Option<Build>,
}

impl Benchmark {
    pub fn new(args: Args) -> Result<Self> {
        let baseline = args.baseline.clone().map(|binary| {
            let (defaults, overrides) = (environment::baseline(), args.baseline_env.clone());
            Build { name: "baseline", binary, defaults, overrides }
        });
        let current = args.current.clone().map(|binary| -> Result<Build> {
            let template = fs::read_to_string(&args.template).map_err(|error| {
                format!("cannot read {}: {error}; set --template", args.template.display())
            })?;
            let defaults = environment::from_template(&template)?;
            Ok(Build { name: "current", binary, defaults, overrides: args.env.clone() })
        });
        let current = current.transpose()?;
        if let Some(directory) = &args.log {
            fs::create_dir_all(directory)?;
        }
        stream::prepare_payloads();
        Ok(Self { args, certificates: Certificates::generate()?, baseline, current })
    }

    /// Runs `--jobs` scenes at a time and prints each table when its scene ends.
    pub async fn compare_all(self: &Arc<Self>, scenes: Vec<Scene>) -> Result<Vec<Comparison>> {
        let mut waiting = scenes.into_iter().enumerate();
        let (mut running, mut done) = (JoinSet::new(), Vec::new());
        loop {
            for (order, scene) in waiting.by_ref().take(self.args.jobs as usize - running.len()) {
                let benchmark = Arc::clone(self);
                running.spawn(async move { (order, benchmark.compare(scene).await) });
            }
            let Some(finished) = running.join_next().await else { break };
            let (order, comparison) = finished?;
            let comparison = comparison?;
            println!("{comparison}");
            done.push((order, comparison));
        }
        done.sort_by_key(|&(order, _)| order);
        Ok(done.into_iter().map(|(_, comparison)| comparison).collect())
    }

    async fn compare(&self, scene: Scene) -> Result<Comparison> {
        let (baseline, current) = tokio::try_join!(
            self.measure(self.baseline.as_ref().filter(|_| !scene.is_table), &scene),
            self.measure(self.current.as_ref(), &scene)
        )?;
        Ok(Comparison::new(scene, baseline, current))
    }

    async fn measure(&self, build: Option<&Build>, scene: &Scene) -> Result<Option<Figures>> {
        let Some(build) = build else { return Ok(None) };
        trial::run(build, scene, &self.args, &self.certificates).await.map(Some)
    }
}
