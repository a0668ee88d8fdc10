//! The text that Compose passes to a container for an unquoted number or boolean.

use super::node::{Node, Value};
use crate::import::report::Report;

/// Converts the variables of each service. Runs before interpolation, whose results are always text.
pub fn convert(document: &mut Node, report: &mut Report) {
    let Some(Node { value: Value::Map(services), .. }) = document.get_mut("services") else { return };
    for (_, service) in services {
        let Some(Node { value: Value::Map(variables), .. }) = service.get_mut("environment") else {
            continue;
        };
        for (_, node) in variables.iter_mut().filter(|(_, node)| node.is_plain) {
            let written = node.text();
            if let Some(text) = canonical(&written).filter(|text| *text != written) {
                node.value = Value::Scalar(text);
                report.changed(
                    &node.origin,
                    "read as a number or boolean, as Compose does; quote it to keep its spelling",
                );
            } else if written.get(..10).is_some_and(|start| start.parse::<jiff::civil::Date>().is_ok()) {
                report.changed(&node.origin, "kept as written, whereas Compose reformats an unquoted date");
            }
        }
    }
}

fn canonical(written: &str) -> Option<String> {
    if ["True", "TRUE", "False", "FALSE"].contains(&written) {
        return Some(written.to_ascii_lowercase());
    }
    let text = written.replace('_', "").to_ascii_lowercase();
    let digits = text.strip_prefix(['+', '-']).unwrap_or(&text);
    if written.starts_with('_') || !digits.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return None;
    }
    let mut prefixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)].into_iter();
    let (rest, radix) = prefixes.find_map(|(prefix, radix)| Some((digits.strip_prefix(prefix)?, radix)))?;
    let whole = u64::from_str_radix(rest, radix).ok();
    if let Some(number) = whole.filter(|_| !rest.starts_with('+')).map(i128::from) {
        return Some(if text.starts_with('-') { -number } else { number }.to_string());
    }
    // Go's `%v`.
    let number = text.parse::<f64>().ok()?;
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e')?;
    let exponent: i32 = exponent.parse().ok()?;
    Some(if (-4..6).contains(&exponent) { number.to_string() } else { format!("{mantissa}e{exponent:+03}") })
}
