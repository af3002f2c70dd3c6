//! The same figures of others in the same run, and ours divided by theirs.

use super::result::median;
use serde_json::{Value, json};

/// A figure of a round, with its name in a result.
pub(super) type Named<R> = (&'static str, fn(&R) -> f64);

/// Adds the medians of `theirs` to a result, under `who`, and the medians of the ratios, round by round, under
/// `ratio_to_` and `who`. Returns the same as lines for people.
pub(super) fn compare<R>(
    result: &mut Value,
    who: &str,
    ours: &[R],
    theirs: &[R],
    figures: &[Named<R>],
) -> String {
    let mut text = String::new();
    for (name, of) in figures {
        let pairs = ours.iter().zip(theirs).filter(|(_, t)| of(t) > 0.0);
        let ratio = median(pairs.map(|(o, t)| of(o) / of(t)).collect());
        if let Some((value, ratio)) = median(theirs.iter().map(of).collect()).zip(ratio) {
            result[who][name] = json!(value);
            result[format!("ratio_to_{who}")][name] = json!(ratio);
            text += &format!("\n  {who}: {name} {value:.1}; ours is {ratio:.2} × that");
        }
    }
    text
}
