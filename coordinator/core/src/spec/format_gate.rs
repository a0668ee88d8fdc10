//! Refuses the fields that need a newer state format than the platform has, because a coordinator might misread them.
//!
//! Those of format 3 are refused by the plan instead, in `review/upgrade_gate.rs`.

use muster_model::capabilities::{Capability, PLATFORM, TABLE};
use muster_model::spec::PlatformSpec;
use muster_model::view::Diagnostic;
use muster_spec::Parsed;
use serde_json::json;

use crate::facts::capabilities::fields_of;
use crate::state::format::PINS_FORMAT;

/// Fails with the first such field.
pub(super) fn check(Parsed { spec, places }: &Parsed, format: u32) -> Result<(), Vec<Diagnostic>> {
    let mut newer = TABLE.iter().filter(|row| row.format > format.max(PINS_FORMAT));
    let Some((row, path)) = newer.find_map(|row| Some((row, first_field(row, spec)?))) else { return Ok(()) };
    let what = if row.values.is_some() { "value" } else { "setting" };
    let message = format!("this {what} requires that all coordinators run this version");
    Err(vec![places.diagnostic(&path, message, "run `muster upgrade` first")])
}

fn first_field(row: &Capability, spec: &PlatformSpec) -> Option<String> {
    let in_service = spec
        .services
        .iter()
        .find_map(|(name, service)| Some(format!("services.{name}.{}", fields_of(row, service).first()?.0)));
    in_service.or_else(|| Some(row.find(PLATFORM, &json!(spec)).first()?.0.clone()))
}
