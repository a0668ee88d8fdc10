//! The independent cases of a scenario. A failure of one does not hide the results of the others.

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use serde_json::{Value, json};

use crate::clock::step;

/// A case without a sample.
pub type Check<'a> = (&'a str, &'a dyn Fn() -> Result<()>);

/// Runs all cases, or those that `MUSTER_SHOW_CASES` lists, in its order. Returns the name and the sample of each.
pub fn run<T: Serialize>(all: &[(&str, impl Fn() -> Result<T>)]) -> Result<Value> {
    let names = Vec::from_iter(all.iter().map(|(name, _)| *name)).join(",");
    let selected = std::env::var("MUSTER_SHOW_CASES").unwrap_or_else(|_| names.clone());
    let find = |name| {
        all.iter().find(|case| case.0 == name).with_context(|| format!("no case `{name}` among {names}"))
    };
    let (mut samples, mut failed) = (Vec::new(), Vec::new());
    for (name, case) in selected.split(',').map(find).collect::<Result<Vec<_>>>()? {
        match step(name, case).map(|sample| json!(sample)) {
            Ok(Value::Null) => {}
            Ok(sample) => {
                println!("    {sample}");
                samples.push(json!({ *name: sample }));
            }
            Err(error) => {
                println!("    {error:#}");
                failed.push(format!("{name}: {error:#}"));
            }
        }
    }
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    Ok(samples.into())
}
