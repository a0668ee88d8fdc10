//! The results of `muster-agent doctor`, and their table format.

use serde::Serialize;

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    Ok,
    /// Works, with the stated drawback.
    Warn,
    /// Members cannot run, or not safely.
    Fail,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub verdict: Verdict,
    /// The name of the check.
    pub check: &'static str,
    pub finding: String,
    /// The suggested fix; empty if none is needed.
    pub remedy: String,
}

impl Finding {
    pub(super) fn ok(check: &'static str, finding: impl Into<String>) -> Self {
        Self { verdict: Verdict::Ok, check, finding: finding.into(), remedy: String::new() }
    }

    pub(super) fn warn(check: &'static str, finding: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { verdict: Verdict::Warn, check, finding: finding.into(), remedy: remedy.into() }
    }

    pub(super) fn fail(check: &'static str, finding: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { verdict: Verdict::Fail, check, finding: finding.into(), remedy: remedy.into() }
    }
}

/// Formats the columns `verdict check finding`, with each hint on the following line.
pub(super) fn table(findings: &[Finding]) -> String {
    let width = findings.iter().map(|finding| finding.check.len()).max().unwrap_or(0);
    let mut text = String::new();
    for Finding { verdict, check, finding, remedy } in findings {
        let verdict = match verdict {
            Verdict::Ok => "ok",
            Verdict::Warn => "warn",
            Verdict::Fail => "fail",
        };
        text.push_str(&format!("{verdict:<5} {check:<width$}  {finding}\n"));
        if !remedy.is_empty() {
            text.push_str(&format!("{:<5} {:<width$}  -> {remedy}\n", "", ""));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_is_printed_below_its_finding() {
        let text =
            table(&[Finding::ok("engine", "Docker 20.10"), Finding::fail("nft", "missing", "install it")]);
        assert_eq!(text, "ok    engine  Docker 20.10\nfail  nft     missing\n              -> install it\n");
    }
}
