//! Compares rgroups' results with those of a baseline measured in the same run.

use super::result::median;
use serde_json::{Value, json};

/// A metric's name in the result, and the function that extracts it from a round.
pub(super) type NamedMetric<R> = (&'static str, fn(&R) -> f64);

/// Compares the rounds of rgroups (`ours`) with those of the baseline (`theirs`) for each metric in
/// `metrics`.
///
/// Adds the medians of `theirs` to `result` under `baseline`, and the medians of the per-round
/// ratios `ours / theirs` under `ratio_to_<baseline>`. Returns the same values as lines of text.
pub(super) fn compare<R>(
    result: &mut Value,
    baseline: &str,
    ours: &[R],
    theirs: &[R],
    metrics: &[NamedMetric<R>],
) -> String {
    let mut text = String::new();
    for (name, of) in metrics {
        let pairs = ours.iter().zip(theirs).filter(|(_, t)| of(t) > 0.0);
        let ratio = median(pairs.map(|(o, t)| of(o) / of(t)).collect());
        if let Some((value, ratio)) = median(theirs.iter().map(of).collect()).zip(ratio) {
            result[baseline][name] = json!(value);
            result[format!("ratio_to_{baseline}")][name] = json!(ratio);
            text += &format!("\n  {baseline}: {name} {value:.1}; rgroups: {ratio:.2} × that");
        }
    }
    text
}
