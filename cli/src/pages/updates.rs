//! Pending updates and changed packages.

use muster_model::packages::PackageChange;
use muster_model::view::{Severity, UpdateView};

use super::section;
use crate::output::{Paint, Table, Tone};

/// One row for each update.
#[must_use]
pub fn update_table<'a>(all: impl IntoIterator<Item = &'a UpdateView>, paint: Paint) -> String {
    let mut table = Table::new(&["UPDATE", "SEVERITY", "COST", "REASON"]);
    for update in all {
        let tone = if update.severity == Severity::Normal { Tone::Plain } else { Tone::Warn };
        table.row(tone, [&update.name(), update.severity.label(), &update.terms(), &update.reason]);
    }
    if table.is_empty() { String::new() } else { table.render(paint) }
}

/// The same as a section of a page; empty if there is no update.
#[must_use]
pub fn updates<'a>(all: impl IntoIterator<Item = &'a UpdateView>, paint: Paint) -> String {
    let (mut text, table) = (String::new(), update_table(all, paint));
    section(
        &mut text,
        paint,
        "Pending updates; take them with `muster update`",
        table.lines().map(str::to_owned),
    );
    text
}

/// The packages of one image or host; empty if none changes.
#[must_use]
pub fn package_changes(title: &str, changes: &[PackageChange], paint: Paint) -> String {
    let (mut text, mut table) = (String::new(), Table::new(&["PACKAGE", "FROM", "TO"]));
    for PackageChange { package, from, to } in changes {
        table.row(
            Tone::Plain,
            [package, from.as_deref().unwrap_or_default(), to.as_deref().unwrap_or_default()],
        );
    }
    section(
        &mut text,
        paint,
        title,
        table.render(paint).lines().filter(|_| !changes.is_empty()).map(str::to_owned),
    );
    text
}
