//! Reports a test that cannot run on this machine.

/// Prints a line that `tests/run` counts. It bypasses the harness, which hides the output of a test that passes.
#[macro_export]
macro_rules! skipped {
    ($($reason:tt)+) => {{
        let line = format!("\nSKIPPED: {}\n", format_args!($($reason)+));
        drop(std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()));
    }};
}
